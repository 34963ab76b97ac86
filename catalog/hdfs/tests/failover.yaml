apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  set:
    nameMemory: 1Gi
    memory: 512Mi
    disk: 1Gi
    metadataDisk: 1Gi
    jvmOptions: &jvm -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    # Declares a DataNode dead after 40 s instead of 10 minutes, and repeats a failed copy after
    # 20 s instead of 5 minutes.
    config: |
      dfs.namenode.heartbeat.recheck-interval=5000
      dfs.namenode.reconstruction.pending.timeout-sec=20
    zookeeper.memory: 256Mi
    zookeeper.disk: 1Gi
    zookeeper.jvmOptions: *jvm
  client: client.yaml
  timeout: 15m
  steps:
    - check: [activate, name-0]
    - check: [write, first]
    # The node has the active NameNode, which formatted the file system, and a DataNode, a
    # JournalNode and a ZooKeeper server. All four return with empty volumes.
    - replace: {workload: "Stateful/$(vars.name)", slot: 100}
    - check: [write, second]
    - wait: {}
    - check: [replicated]
    - check: [racks, /zone-1, /zone-2, /zone-3]
    - kill: {workload: "Stateful/$(vars.name)", slot: 101}
    - kill: {workload: "Stateful/$(vars.name)", slot: 200}
    - check: [read]
