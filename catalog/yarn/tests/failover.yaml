apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  set:
    memory: 2Gi
    containerMemory: 512Mi
    managerMemory: 640Mi
    jvmOptions: &jvm -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    # Gives up on a silent task after two minutes instead of ten.
    config: mapreduce.task.timeout=120000
    hdfs.nameMemory: 1Gi
    hdfs.memory: 512Mi
    hdfs.jvmOptions: *jvm
    hdfs.zookeeper.memory: 256Mi
    hdfs.zookeeper.jvmOptions: *jvm
  client: client.yaml
  timeout: 20m
  steps:
    - check: [submit, first]
    # The node has the ResourceManager, a NodeManager, and members of HDFS and ZooKeeper.
    - replace: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [complete, first]
    - check: [nodes, "3"]
