apiVersion: kelson/v1
kind: Package
metadata: {name: cassandra}
spec:
  version: 1.0.0
  description: A replicated wide-column database.
  homepage: https://cassandra.apache.org
  license: Apache-2.0
  keywords: [database, nosql, cql]
  options:
    version: {type: string, enum: ["5.0.8", "5.0.9"], description: Cassandra version.}
    nodes:
      type: integer
      minimum: 1
      # A Stateful has at most 250 tasks, and each member has seven.
      maximum: 35
      description: Number of Cassandra nodes. Run the plan `decommission` before lowering it, to no fewer than three.
    cpus: {type: cpus, description: CPU share of each node.}
    memory:
      type: bytes
      minimum: 1Gi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each node, in Mi or Gi. The heap gets half, up to 31Gi.
    disk: {type: bytes, description: Size of each node's volume.}
    ringDelaySeconds: {type: integer, minimum: 3, description: How long a joining or leaving node waits for gossip to reach the others.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of cassandra.yaml, such as `concurrent_writes: 64`."}
  requires:
    - {attribute: runtime.java, like: "17", fix: install a Java 17 runtime and restart the agent}
    - {attribute: runtime.python, like: "3.*", fix: install Python 3 and restart the agent}
  connect:
    - {label: Contact points, workload: "Stateful/$(vars.name)", port: cql}
    - {label: Data center, text: datacenter1}
