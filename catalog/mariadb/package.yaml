apiVersion: kelson/v1
kind: Package
metadata: {name: mariadb}
spec:
  version: 1.0.0
  description: A MySQL-compatible database with synchronous Galera replication.
  homepage: https://mariadb.org
  license: GPL-2.0-only
  keywords: [database, sql, mysql, galera]
  options:
    version: {type: string, enum: ["10.11.18", "10.11.19"], description: MariaDB version.}
    replicas: {type: integer, enum: [1, 3, 5], description: Number of servers. It cannot go back to 1.}
    database: {type: string, pattern: "[a-z][a-z0-9_]{0,63}", immutable: true, description: The database of the user app.}
    requireTls: {type: boolean, description: Reject clients that do not use TLS.}
    cpus: {type: cpus, description: CPU share of each server.}
    memory: {type: bytes, minimum: 512Mi, description: Memory limit of each server. A third of it is the buffer pool.}
    disk: {type: bytes, minimum: 1Gi, description: Size of each server's volume.}
    config: {type: string, description: "Further lines for the server's section of my.cnf."}
    galeraOptions: {type: string, pattern: "[A-Za-z0-9_.=;-]*", description: "Further wsrep_provider_options, such as gcache.size=1G."}
    backupStore: {type: string, description: BackupStore for the primary's backups. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
  secrets:
    password: {generate: password, description: Password of the user app.}
    root-password: {generate: password, description: Password of the user root.}
    ca: {generate: certificateAuthority, rotate: [dev, production], description: Signs the certificates for replication. It grants full access.}
    root-ca: {generate: certificateAuthority, rotate: [dev, production], description: "Signs ca, and grants the same access. Rotate one at a time."}
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: sql, subset: primary}
    - {label: User, text: app}
    - {label: Password, secret: password}
    - {label: TLS CA, text: kelson workload-ca show}
    - {label: Try, text: "kelson exec $(vars.name).0 -- sh mariadb.sh sql -e 'show databases'"}
