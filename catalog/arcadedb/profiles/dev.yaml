apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: arcadedb
    replicas: 1
    database: app
    tls: true
    cpus: 0.25
    memory: 768Mi
    disk: 2Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
