apiVersion: kelson/v1
kind: Package
metadata: {name: zookeeper}
spec:
  version: 1.0.0
  description: A replicated coordination service for locks, leader election and configuration.
  homepage: https://zookeeper.apache.org
  license: Apache-2.0
  keywords: [coordination, hadoop]
  options:
    version: {type: string, enum: ["3.9.5", "3.9.6"], description: ZooKeeper version.}
    servers: {type: integer, enum: [1, 3, 5], immutable: true, description: Number of servers.}
    cpus: {type: cpus, description: CPU share of each server.}
    memory:
      type: bytes
      minimum: 256Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each server, in Mi or Gi. The heap gets half.
    disk: {type: bytes, description: Size of each server's volume.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of zoo.cfg, such as `maxSessionTimeout=60000`."}
  requires:
    - {attribute: runtime.java, like: "17|21|25", fix: install a Java 17 runtime and restart the agent}
  connect:
    - {label: Connection string, workload: "Stateful/$(vars.name)", port: client}
    - {label: Try, text: "kelson exec $(vars.name).0 -- bash zookeeper.sh cli ls /"}
