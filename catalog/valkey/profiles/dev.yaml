apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base/valkey.yaml]
  vars:
    name: valkey
    version: "9.1.0"
    replicas: 1
    cpus: 0.1
    memory: 128Mi
    maxMemory: 50% of $(vars.memory)
    disk: 256Mi
    appendFsync: always
    failOverAfter: 10s
    config: ""
    tls: require
    updateStrategy: serial
    backupStore: ""
    backupSchedule: "@hourly"
