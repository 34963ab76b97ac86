apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: prometheus
    version: "3.13.5"
    members: 127.0.0.1:7460
    ca: ""
    portName: metrics
    interval: 5s
    retention: 2d
    retentionSize: 80% of $(vars.disk)
    rules: ""
    config: ""
    replicas: 1
    cpus: 0.1
    memory: 256Mi
    disk: 1Gi
