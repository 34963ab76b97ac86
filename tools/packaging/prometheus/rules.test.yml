rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  # Two members die, and the former leader still answers scrapes. Then one returns.
  - interval: 1m
    input_series:
      - {series: 'kelson_raft_has_quorum{instance="a"}', values: 1x4 0x3 1x5}
      - {series: 'kelson_raft_has_quorum{instance="b"}', values: 1x4 stale}
      - {series: 'kelson_raft_has_quorum{instance="c"}', values: 1x4 stale}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KelsonQuorumLost"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
  # An election is no loss of quorum, but the loss of all members is.
  - interval: 1m
    input_series:
      - {series: 'kelson_raft_has_quorum{instance="a"}', values: 1 0 1 1 stale}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KelsonQuorumLost"}', value: 1}
  # A member that is cut off has stale state.
  - interval: 1m
    input_series:
      - {series: 'kelson_raft_has_quorum{instance="a"}', values: 1x10}
      - {series: 'kelson_raft_has_quorum{instance="b"}', values: 0x10}
      - {series: 'kelson_alert_firing{instance="b",namespace="shop",kind="Service",workload="web",severity="critical"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="KelsonMemberDown"}', value: 1}
  # All is well for an hour, and then everything else fails.
  - interval: 1m
    input_series:
      - {series: 'kelson_raft_has_quorum{instance="a"}', values: 1x120}
      - {series: 'up{job="kelson",instance="b"}', values: 1x60 0x60}
      - {series: 'kelson_loop_is_stopped{loop="rounds"}', values: 0x60 1x60}
      - {series: 'kelson_agents{state="unreachable"}', values: 0x60 1x60}
      - {series: 'kelson_alert_firing{namespace="shop",kind="Service",workload="web",severity="critical"}', values: _x61 1x60}
      - {series: 'kelson_workload_restarts_total{namespace="shop",kind="Service",workload="web"}', values: 0x60 1+1x60}
      - {series: 'kelson_route_requests_total{namespace="shop",route="site"}', values: 0+100x120}
      - {series: 'kelson_route_errors_total{namespace="shop",route="site"}', values: 0+1x60 70+10x60}
      - {series: 'kelson_source_faults{source="shop"}', values: 0x60 1x60}
      - {series: 'kelson_source_held{source="blog",planned="true"}', values: 1x120}
      - {series: 'kelson_source_fetched_timestamp_seconds{source="shop"}', values: 0+60x60 3600x60}
      - {series: 'kelson_notifications_dropped_total', values: 0x60 1+1x60}
      - {series: 'kelson_drift_open{severity="high"}', values: 0x60 1x60}
      - {series: 'kelson_backup_failed{name="db"}', values: 0x60 1x60}
      - {series: 'kelson_backup_late{name="db"}', values: 0x60 1x60}
      - {series: 'kelson_backup_test_failed{name="db"}', values: 0x60 1x60}
      - {series: 'kelson_backup_test_late{name="db"}', values: 0x60 1x60}
      - {series: 'kelson_log_sink_failing{sink="logs"}', values: 0x60 1x60}
      - {series: 'kelson_log_sink_dropped_bytes_total{sink="logs"}', values: 0x60 1+1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="KelsonMemberDown"}', value: 1}
          - {labels: '{alertname="KelsonLoopStopped"}', value: 1}
          - {labels: '{alertname="KelsonAgentsUnreachable"}', value: 1}
          - {labels: '{alertname="KelsonWorkloadFailing"}', value: 1}
          - {labels: '{alertname="KelsonWorkloadRestarting"}', value: 1}
          - {labels: '{alertname="KelsonRequestsFailing"}', value: 1}
          - {labels: '{alertname="KelsonSourceIsStuck"}', value: 1}
          - {labels: '{alertname="KelsonSourceIsNotFetched"}', value: 1}
          - {labels: '{alertname="KelsonNotificationsAreDropped"}', value: 1}
          - {labels: '{alertname="KelsonDriftStays"}', value: 1}
          - {labels: '{alertname="KelsonBackupFails"}', value: 1}
          - {labels: '{alertname="KelsonBackupIsLate"}', value: 1}
          - {labels: '{alertname="KelsonBackupTestFails"}', value: 1}
          - {labels: '{alertname="KelsonBackupTestIsLate"}', value: 1}
          - {labels: '{alertname="KelsonLogSinkFailing"}', value: 1}
          - {labels: '{alertname="KelsonLogsAreDropped"}', value: 1}
