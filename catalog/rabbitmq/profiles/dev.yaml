apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: rabbitmq
    version: "4.2.5"
    replicas: 1
    queueType: classic
    tls: true
    cpus: 0.25
    memory: 512Mi
    disk: 2Gi
    plugins: ""
    config: ""
