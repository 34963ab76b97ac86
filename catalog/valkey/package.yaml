apiVersion: kelson/v1
kind: Package
metadata: {name: valkey}
spec:
  version: 2.2.0
  description: A Redis-compatible key-value store with Sentinel failover, TLS, metrics and backups.
  homepage: https://valkey.io
  license: BSD-3-Clause
  keywords: [redis, cache, database, queue]
  options:
    version: {type: string, enum: ["9.0.3", "9.1.0"], description: Valkey version.}
    replicas: {type: integer, minimum: 1, maximum: 5, description: "Number of servers, including the primary."}
    cpus: {type: cpus, description: CPU share of each server.}
    memory: {type: bytes, minimum: 32Mi, description: Memory limit of each server.}
    maxMemory:
      type: bytes
      maximum: 90% of $(vars.memory)
      pattern: "[0-9]+[KMG]iB?"
      description: Size of the data at which writes fail. Snapshots and buffers need the rest of `memory`.
    disk: {type: bytes, description: Size of each server's volume.}
    appendFsync: {type: string, enum: [always, everysec], description: When writes are flushed to disk.}
    failOverAfter: {type: duration, minimum: 1s, description: How long a primary may be down before a replica is promoted.}
    config: {type: string, description: "Further lines of valkey.conf, such as `maxmemory-policy allkeys-lru`."}
    tls:
      type: string
      enum: ["", require]
      description: "TLS with workload certificates, or plaintext if empty. Change it together with `updateStrategy=parallel`."
    updateStrategy:
      type: string
      enum: [serial, parallel]
      description: "Whether an update restarts one member at a time, or all at once with an outage."
    backupStore: {type: string, description: BackupStore for snapshots of the primary. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a snapshot, as a cron expression in UTC."}
    spreadBy:
      type: string
      profiles: [production]
      pattern: ".+"
      description: "The agent attribute to spread servers and Sentinels over, where possible."
  secrets:
    password: {generate: password, description: Password of the default user.}
    internal: {generate: password, description: "Password of the user `kelson`, for replication, Sentinel and metrics."}
  acceptsNewSecrets: [dev]
  upgrades:
    - before: 2.0.0
      migrates: [production]
    - before: 2.1.0
      set: {tls: ""}
      note: This instance keeps serving plaintext. To enable TLS, see the package's README.
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: valkey, subset: primary}
    - {label: Password, secret: password}
    - {label: TLS CA, text: kelson workload-ca show, when: tls}
    - {label: Try, text: "kelson exec $(vars.name) -- sh cli.sh ping"}
