apiVersion: kelson/v1
kind: Package
metadata: {name: zookeeper}
spec:
  version: 2.0.0
  description: A replicated coordination service for locks, leader election and configuration.
  homepage: https://zookeeper.apache.org
  license: Apache-2.0
  keywords: [coordination, hadoop]
  options:
    version: {type: string, enum: ["3.9.5", "3.9.6"], description: ZooKeeper version.}
    servers: {type: integer, enum: [1, 3, 5], immutable: true, description: Number of voting servers.}
    observers: {type: integer, minimum: 0, maximum: 20, description: "Number of servers that serve clients without voting. They need `servers` of 3 or 5."}
    cpus: {type: cpus, description: CPU share of each server.}
    memory:
      type: bytes
      minimum: 256Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each server, in Mi or Gi. The heap gets half.
    disk: {type: bytes, description: Size of each server's volume.}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of zoo.cfg, such as `maxSessionTimeout=60000`."}
    tls:
      type: string
      enum: ["", accept, prefer, require]
      description: "TLS with workload certificates, or none if empty. Change it one value at a time: with `accept` and `prefer`, plaintext still works."
    authentication: {type: boolean, description: Rejects clients that do not log in with the password.}
    backupStore: {type: string, description: BackupStore for each voting server's backups. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
  secrets:
    password: {generate: password, description: Password of the SASL user `client`.}
  upgrades:
    - before: 2.0.0
      set: {tls: "", authentication: false}
      note: This instance keeps serving plaintext without authentication. To secure it, see the package's README.
  connect:
    - {label: Connection string, workload: "Stateful/$(vars.name)", port: client}
    - {label: Try, text: "kelson exec $(vars.name).0 -- bash zookeeper.sh cli ls /"}
    - {label: Password of `client`, secret: password, when: authentication}
    - {label: TLS CA, text: kelson workload-ca show, when: tls}
