apiVersion: kelson/v1
kind: Package
metadata: {name: kafka}
spec:
  version: 1.0.0
  description: A replicated event log for streaming and messaging, in KRaft mode.
  homepage: https://kafka.apache.org
  license: Apache-2.0
  keywords: [streaming, queue, messaging]
  options:
    version: {type: string, enum: ["4.3.2", "4.4.0"], description: Kafka version.}
    brokers:
      type: integer
      minimum: 1
      maximum: 50
      description: Number of brokers. The first three are also controllers. Run the plan `drain` before lowering it, to no fewer than three.
    cpus: {type: cpus, description: CPU share of each broker.}
    memory:
      type: bytes
      minimum: 512Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each broker, in Mi or Gi. The heap gets half, up to 6Gi.
    disk: {type: bytes, description: Size of each broker's volume.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of server.properties, such as `log.retention.hours=24`."}
  requires:
    - {attribute: runtime.java, like: "17|21|25", fix: install a Java 17 runtime and restart the agent}
  connect:
    - {label: Bootstrap servers, workload: "Stateful/$(vars.name)", port: kafka}
