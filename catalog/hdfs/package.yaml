apiVersion: kelson/v1
kind: Package
metadata: {name: hdfs}
spec:
  version: 2.1.0
  description: Hadoop's distributed file system, with automatic NameNode failover and zone-aware replicas.
  homepage: https://hadoop.apache.org
  license: Apache-2.0
  keywords: [storage, filesystem, hadoop]
  options:
    version: {type: string, enum: ["3.5.0"], description: Hadoop version.}
    nameNodes:
      type: integer
      enum: [1, 2]
      immutable: true
      description: Number of NameNodes. Two need `journalNodes` and `zookeeper`.
    journalNodes:
      type: integer
      enum: [0, 3, 5]
      immutable: true
      description: Number of JournalNodes, which hold the edit log of two NameNodes.
    zookeeper: {type: string, immutable: true, description: "The ZooKeeper instance that elects the active NameNode, or empty for one NameNode."}
    dataNodes: {type: integer, minimum: 1, maximum: 90, description: "Number of DataNodes. Lowering it, to no fewer than `replication`, first moves their blocks."}
    replication: {type: integer, minimum: 1, maximum: 10, description: Default number of replicas of a new file.}
    cpus: {type: cpus, description: CPU share of each NameNode and DataNode.}
    nameMemory:
      type: bytes
      minimum: 768Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each NameNode with its failover controller, in Mi or Gi. The heap gets two thirds of what exceeds 512Mi.
    memory:
      type: bytes
      minimum: 384Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each DataNode and JournalNode, in Mi or Gi. The heap gets half.
    disk: {type: bytes, description: Size of each DataNode's volume.}
    metadataDisk: {type: bytes, description: Size of each NameNode's and JournalNode's volume.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further properties for servers and clients, one per line, such as `dfs.blocksize=256m`."}
  dependencies:
    - {package: zookeeper, option: zookeeper}
  upgrades:
    - before: 2.0.0
      migrates: [production]
      note: To spread existing blocks over zones, see the package's README.
  connect:
    - {label: File system, text: "hdfs://$(vars.name)"}
    - {label: Client configuration, text: "http://$(vars.name):9870/static/core-site.xml and hdfs-site.xml"}
    - {label: NameNode HTTP, workload: "Stateful/$(vars.name)", port: http}
    - {label: Try, text: "kelson exec $(vars.name).200 -- bash hdfs.sh dfs -df -h"}
