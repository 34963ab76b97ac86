apiVersion: kelson/v1
kind: Package
metadata: {name: kafka}
spec:
  version: 2.0.1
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
      description: Number of brokers. Lowering it, to no fewer than three, first moves their partitions.
    controllers: {type: integer, enum: [0, 3, 5], immutable: true, description: "Number of dedicated controllers. With 0, the first three brokers are also controllers."}
    cpus: {type: cpus, description: CPU share of each broker.}
    memory:
      type: bytes
      minimum: 512Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each broker, in Mi or Gi. The heap gets half, up to 6Gi.
    disk: {type: bytes, description: Size of each broker's volume.}
    controllerMemory: {type: bytes, minimum: 512Mi, pattern: "[0-9]+[MG]i", description: "Memory limit of each dedicated controller, in Mi or Gi."}
    controllerDisk: {type: bytes, description: Size of each dedicated controller's volume.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of server.properties, such as `log.retention.hours=24`."}
    security:
      type: string
      enum: ["", accept, prefer, require]
      description: "TLS and authentication, or neither if empty. Change it one value at a time: with `accept` and `prefer`, anonymous plaintext still works."
    outsidePort: {type: integer, minimum: 0, maximum: 65400, description: "The ingress port of broker 0; broker N advertises this plus N. 0 disables the listener."}
    outsideHost: {type: string, pattern: "[A-Za-z0-9.-]*", description: "The host that is advertised with `outsidePort`. If empty, the service's DNS name, which the certificates cover."}
    backupStore: {type: string, description: BackupStore for each member's backups. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
  secrets:
    password: {generate: password, description: Password of the SASL PLAIN user `admin`.}
  upgrades:
    - before: 2.0.0
      set: {security: "", controllers: 0}
      profiles: {production: production-combined}
      note: This instance keeps serving plaintext without authentication. To secure it, see the package's README.
  connect:
    - {label: Bootstrap servers, workload: "Stateful/$(vars.name)", port: kafka}
    - {label: Try, text: "kelson exec $(vars.name).0 -- bash kafka.sh tool TopicCommand --list"}
    - {label: Password of `admin`, secret: password, when: security}
    - {label: TLS CA, text: kelson workload-ca show, when: security}
