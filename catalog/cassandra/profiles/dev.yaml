apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: cassandra
    version: "5.0.9"
    nodes: 1
    cpus: 0.25
    memory: 1Gi
    disk: 1Gi
    ringDelaySeconds: 4
    repairInterval: 72h
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto
    config: ""
    racks: zone
    tls: require
    authentication: true
    backupStore: ""
    backupSchedule: "@daily"
