apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: kafka
    version: "4.4.0"
    brokers: 1
    cpus: 0.25
    memory: 768Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto
    config: group.initial.rebalance.delay.ms=0
