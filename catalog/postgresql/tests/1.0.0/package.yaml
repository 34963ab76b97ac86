apiVersion: kelson/v1
kind: Package
metadata: {name: postgresql}
spec:
  version: 1.0.0
  description: A relational database with synchronous standbys, automatic failover, backup and restore.
  homepage: https://www.postgresql.org
  license: PostgreSQL
  keywords: [postgres, database, sql]
  options:
    version: {type: string, enum: ["18.4", "18.6"], description: PostgreSQL version.}
    replicas: {type: integer, minimum: 1, maximum: 5, description: "Number of servers, including the primary."}
    cpus: {type: cpus, description: CPU share of each server.}
    memory:
      type: bytes
      minimum: 128Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each server, in Mi or Gi. Shared buffers get a quarter.
    disk: {type: bytes, description: Size of each server's volume.}
    failOverAfter: {type: duration, minimum: 1s, description: How long to retry an exited primary before promoting a standby.}
    config: {type: string, description: "Further lines of postgresql.conf, such as `work_mem = 16MB`."}
  secrets:
    password: {generate: password, description: Password of the superuser `postgres`.}
    internal: {generate: password, description: "Password of the superuser `kelson`, for replication, checks and plans."}
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: sql, subset: primary}
    - {label: User and database, text: postgres}
    - {label: Password, secret: password}
