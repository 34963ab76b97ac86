apiVersion: kelson/v1
kind: Package
metadata: {name: yarn}
spec:
  version: 2.0.0
  description: Hadoop's resource manager, which runs MapReduce jobs on HDFS.
  homepage: https://hadoop.apache.org
  license: Apache-2.0
  keywords: [batch, mapreduce, hadoop]
  options:
    version: {type: string, enum: ["3.5.0"], description: Hadoop version.}
    hdfs: {type: string, pattern: ".+", description: The HDFS instance.}
    nodeManagers: {type: integer, minimum: 1, maximum: 90, description: Number of NodeManagers.}
    cpus: {type: cpus, description: CPU share of each NodeManager with its containers.}
    memory:
      type: bytes
      minimum: 1536Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each NodeManager, in Mi or Gi. Its containers get all but 512Mi.
    containerMemory:
      type: bytes
      minimum: 384Mi
      pattern: "[0-9]+[MG]i"
      description: Default memory of a job's application master and of each map or reduce task, in Mi or Gi.
    managerMemory:
      type: bytes
      minimum: 512Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of the ResourceManager and of the history server, in Mi or Gi. The heap gets half.
    disk: {type: bytes, description: "Size of each NodeManager's volume, for containers' files and shuffle data."}
    jvmOptions: {type: string, description: "JVM flags of servers and MapReduce containers, separated by spaces."}
    restSubmissions: {type: boolean, description: "Accepts applications over HTTP, without authentication. Hadoop's own clients use RPC."}
    config:
      type: string
      description: Further YARN, capacity scheduler and MapReduce properties, one per line, such as `mapreduce.job.reduces=4`.
  dependencies:
    - {package: hdfs, option: hdfs}
  upgrades:
    - before: 2.0.0
      set: {restSubmissions: true}
      note: This instance keeps accepting applications over HTTP. To stop that, use --set restSubmissions=false.
  requires:
    - {attribute: isolation.volumes, like: bind, fix: "run an agent as root, because YARN's containers open ports that a rootless task cannot publish"}
  connect:
    - {label: ResourceManager UI, workload: "Stateful/$(vars.name)", port: http}
    - {label: Client configuration, text: "http://$(vars.name):8088/logs/core-site.xml, hdfs-site.xml, yarn-site.xml and mapred-site.xml"}
    - {label: Try, text: "kelson exec $(vars.name).100 -- bash yarn.sh node -list"}
