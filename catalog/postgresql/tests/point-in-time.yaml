apiVersion: kelson/v1
kind: PackageTest
metadata: {name: point-in-time}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 30m
  set: {memory: 512Mi, disk: 2Gi, etcd.members: 1}
  client: client.yaml
  steps:
    - shell: sh operate.sh enable-archive
    - check: [metric, "^pg_base_backup_last_success_timestamp_seconds [1-9]"]
    - check: [create]
    - check: [write]
    # The recovery crosses a change of timeline.
    - shell: sh operate.sh restart-primary
    - wait: {}
    - check: [write]
    - check: [mark]
    - check: [erase]
    - check: [archived]
    - shell: sh operate.sh is-encrypted
    - shell: sh operate.sh recover-copy
    - shell: sh operate.sh interrupt-archive
    - wait: {}
