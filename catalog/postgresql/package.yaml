apiVersion: kelson/v1
kind: Package
metadata: {name: postgresql}
spec:
  version: 2.3.0
  description: A relational database with Patroni failover, TLS, backups and point-in-time recovery.
  homepage: https://www.postgresql.org
  license: PostgreSQL
  keywords: [postgres, database, sql, patroni, barman]
  options:
    version: {type: string, enum: ["17.10", "18.4", "18.6"], description: PostgreSQL version.}
    upgradeFrom: {type: string, enum: [none, "17.10"], description: "The data's version, during a major upgrade."}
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
    application: {type: boolean, description: Creates the application's role and database.}
    user: {type: string, pattern: "[a-z_][a-z0-9_]{0,62}", description: The application's role.}
    database: {type: string, pattern: "[a-z_][a-z0-9_]{0,62}", description: The application's database.}
    requireTls: {type: boolean, description: Rejects connections without TLS.}
    certificates:
      type: string
      enum: ["", workload]
      description: "What servers present to clients: workload certificates, or if empty, those of the generated CA."
    backupStore: {type: string, description: BackupStore for dumps of all roles and databases. Empty disables them.}
    backupSchedule: {type: string, description: "When to dump, as a cron expression in UTC."}
    lenientRestore: {type: boolean, description: "Loads a restored dump with `public` on the search path, and skips statements that fail."}
    etcd:
      type: string
      profiles: [production]
      pattern: ".+"
      immutable: true
      description: The etcd instance for Patroni. An install adds NAME-etcd unless you set this.
    archiveUrl:
      type: string
      profiles: [production]
      pattern: "(s3://[^/ ]+[^ ]*)?"
      description: "`s3://BUCKET/PREFIX` for WAL and base backups. Empty disables point-in-time recovery."
    archiveEndpoint: {type: string, profiles: [production], pattern: "(https?://[^ ]+)?", description: URL of the archive's S3 server.}
    archiveRegion: {type: string, profiles: [production], pattern: ".+", description: The archive's S3 region.}
    archiveAccessKey: {type: string, profiles: [production], description: The access key ID that belongs to the secret NAME-archive-key.}
    archiveInterval: {type: duration, profiles: [production], minimum: 1m, description: Time between base backups.}
    archiveDays: {type: integer, profiles: [production], minimum: 1, description: "The recovery window, in days."}
    recoverFrom:
      type: string
      profiles: [production]
      pattern: "[a-z0-9/-]*"
      description: "`[NAMESPACE/]NAME` of the instance whose archive fills empty volumes."
    recoverTo:
      type: string
      profiles: [production]
      pattern: 'latest|\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d(:\d\d)?)'
      description: "`latest`, or a time with its zone, such as `2027-01-31T09:30:00Z`."
  secrets:
    password: {generate: password, description: Password of the superuser `postgres`.}
    internal: {generate: password, rotate: [production], description: "Password of the superuser `kelson`, for replication, checks and plans."}
    app-password: {generate: password, description: Password of the application's role.}
    app-url:
      generate: template
      template: "postgresql://$(vars.user):$(secrets.app-password)@primary.$(vars.name).$(zone).kelson-task.internal:5432/$(vars.database)?sslmode=require"
      description: The application's read-write connection URL.
    ca: {generate: certificateAuthority, rotate: [dev, production], description: Signs the servers' certificates if `certificates` is empty.}
    ca-cert: {generate: template, template: "$(secrets.ca)", description: "The CA's certificate without its key, for clients."}
    archive-key: {generate: password, rotate: [], description: The archive's secret access key. Replace it with yours.}
    archive-password: {generate: password, rotate: [], description: "Encrypts the archive, which cannot be read without it."}
  acceptsNewSecrets: [dev, production]
  dependencies:
    - package: etcd
      option: etcd
      suffix: etcd
      # An election in etcd extends the lease of a lost primary, so it must be quick.
      set: {memory: 256Mi, disk: 1Gi, flags: --auto-compaction-retention=1h --election-timeout=500}
  upgrades:
    - before: 2.0.0
      # The instance may have a role named `app`, whose password must stay.
      set: {application: false}
      migrates: [production]
    - before: 2.1.0
      set: {requireTls: false, certificates: ""}
      note: This instance keeps its TLS settings. To require TLS with workload certificates, see the package's README.
    - before: 2.3.0
      note: The plans `backup` and `restore` now default to the application's database. An archive continues encrypted, in a new folder; delete the earlier ones once you no longer need them.
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: sql, subset: primary}
    - {label: User and database, text: postgres}
    - {label: Password, secret: password}
    - {label: Read-only, workload: "Stateful/$(vars.name)", port: sql, subset: followers, when: etcd}
    - {label: Application URL, secret: app-url, when: application}
    - {label: TLS CA, text: kelson workload-ca show, when: certificates}
