# Prometheus alert rules for one Kelson cluster, whose members are scraped as the job "kelson".
# A member without a quorum reports stale state, so the rules on that state leave it out.
groups:
  - name: kelson
    rules:
      - alert: KelsonQuorumLost
        expr: absent(kelson_raft_has_quorum == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member reports a quorum. Nothing is deployed or moved, and Kelson sends no alerts."
      - alert: KelsonMemberDown
        expr: up{job="kelson"} == 0 or kelson_raft_has_quorum == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.instance }} is down or cut off from the others."
      - alert: KelsonLoopStopped
        expr: max by (loop) (kelson_loop_is_stopped) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The kernel loop {{ $labels.loop }} makes no progress."
      - alert: KelsonAgentsUnreachable
        expr: |
          max(kelson_agents{state="unreachable"}
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Agents are unreachable. See kelson agents."
      - alert: KelsonWorkloadFailing
        expr: |
          max by (namespace, kind, workload, severity) (kelson_alert_firing
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.workload }} is failing. See kelson why."
      - alert: KelsonWorkloadRestarting
        expr: max by (namespace, kind, workload) (increase(kelson_workload_restarts_total[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.workload }} keeps restarting."
      - alert: KelsonRequestsFailing
        expr: |
          sum by (namespace, route) (rate(kelson_route_errors_total[5m]))
          / sum by (namespace, route) (rate(kelson_route_requests_total[5m])) > 0.05
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Over 5 % of the requests to {{ $labels.namespace }}/{{ $labels.route }} fail."
      - alert: KelsonSourceIsStuck
        expr: |
          max by (source) ((kelson_source_held{planned="false"} or kelson_source_faults)
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.source }} cannot apply its newest commit."
      - alert: KelsonSourceIsNotFetched
        expr: time() - max by (source) (kelson_source_fetched_timestamp_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.source }} was not fetched for 30 minutes."
      - alert: KelsonNotificationsAreDropped
        expr: sum(increase(kelson_notifications_dropped_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Notifications were dropped. See the leader's log."
      - alert: KelsonDriftStays
        expr: |
          max(kelson_drift_open{severity="high"}
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Drift of high severity is open. See kelson drift."
      - alert: KelsonBackupFails
        expr: |
          max by (namespace, kind, name) ((kelson_backup_failed or kelson_backup_store_failed)
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ $labels.namespace }}/{{ $labels.name }} fail."
      - alert: KelsonBackupIsLate
        expr: |
          max by (namespace, kind, name) (kelson_backup_late
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.namespace }}/{{ $labels.name }} is overdue."
      - alert: KelsonBackupTestFails
        expr: |
          max by (namespace, kind, name) (kelson_backup_test_failed
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.namespace }}/{{ $labels.name }} failed its restore test."
      - alert: KelsonBackupTestIsLate
        expr: |
          max by (namespace, kind, name) (kelson_backup_test_late
            unless on (instance) kelson_raft_has_quorum == 0) > 0
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.namespace }}/{{ $labels.name }} cannot be tested."
      - alert: KelsonLogSinkFailing
        expr: max by (sink) (kelson_log_sink_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The log sink {{ $labels.sink }} fails. See kelson config list."
      - alert: KelsonLogsAreDropped
        expr: |
          sum by (sink) (increase(kelson_log_sink_dropped_records_total[1h])) > 0
          or sum by (sink) (increase(kelson_log_sink_dropped_bytes_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Records for the log sink {{ $labels.sink }} were dropped."
