apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: yarn
    version: "3.5.0"
    hdfs: hdfs
    nodeManagers: 1
    cpus: 0.25
    memory: 2Gi
    containerMemory: 512Mi
    managerMemory: 640Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    config: ""
