apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: zookeeper
    version: "3.9.6"
    servers: 1
    cpus: 0.1
    memory: 256Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    config: ""
    observers: 0
    tls: require
    authentication: true
    backupStore: ""
    backupSchedule: "@daily"
