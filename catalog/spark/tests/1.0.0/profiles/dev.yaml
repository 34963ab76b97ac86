apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: spark
    version: "4.3.0"
    minWorkers: 0
    maxWorkers: 2
    idleTimeout: 1m
    workerCores: 1
    workerCpus: 0.25
    workerMemory: 1664Mi
    masterCpus: 0.1
    masterMemory: 512Mi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto
    config: ""
