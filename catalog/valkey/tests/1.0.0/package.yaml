apiVersion: kelson/v1
kind: Package
metadata: {name: valkey}
spec:
  version: 1.0.0
  description: A Redis-compatible key-value store with automatic failover, backup and restore.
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
      maximum: 1000Gi
      pattern: "[0-9]+[KMG]iB?"
      description: Size of the data at which writes fail. Keep it at about half of `memory`.
    disk: {type: bytes, description: Size of each server's volume.}
    appendFsync: {type: string, enum: [always, everysec], description: When writes are flushed to disk.}
    failOverAfter: {type: duration, minimum: 1s, description: How long to retry an exited primary before promoting a replica.}
    config: {type: string, description: "Further lines of valkey.conf, such as `maxmemory-policy allkeys-lru`."}
  secrets:
    password: {generate: password, description: Password of the default user.}
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: valkey, subset: primary}
    - {label: Password, secret: password}
