apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: hdfs
    version: "3.5.0"
    nameNodes: 1
    journalNodes: 0
    zookeeper: ""
    dataNodes: 1
    replication: 1
    cpus: 0.1
    nameMemory: 768Mi
    memory: 512Mi
    disk: 1Gi
    metadataDisk: 512Mi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    config: ""
