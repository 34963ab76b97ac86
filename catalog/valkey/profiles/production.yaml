apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [../base/sentinel.yaml, ../base/metrics.yaml]
  vars:
    name: valkey
    version: "9.1.0"
    replicas: 3
    cpus: 0.5
    memory: 1Gi
    maxMemory: 50% of $(vars.memory)
    disk: 4Gi
    appendFsync: always
    failOverAfter: 3s
    config: ""
    tls: require
    updateStrategy: serial
    backupStore: ""
    backupSchedule: "@hourly"
    spreadBy: zone
