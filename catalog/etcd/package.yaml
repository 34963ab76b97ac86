apiVersion: kelson/v1
kind: Package
metadata: {name: etcd}
spec:
  version: 2.1.0
  description: A strongly consistent key-value store, with mutual TLS, backup and restore.
  homepage: https://etcd.io
  license: Apache-2.0
  keywords: [database, coordination, raft, kubernetes]
  upgrades:
    - before: 1.1.0
      keep: [version]
      note: etcd 3.4 is no longer supported. Upgrade with --set version=3.5.37, and then with --set version=3.6.18.
    - before: 2.0.0
      set: {peerCertificates: ""}
      note: The members keep their certificates from the generated CA. To move to workload certificates, see the package's README.
    - before: 2.1.0
      # The database may exceed half of `disk`, and a lower quota would stop its writes.
      set: {quota: 2Gi}
      note: The backend quota stays at 2Gi. To derive it from `disk`, pass --unset quota.
  options:
    version: {type: string, enum: ["3.4.9", "3.4.16", "3.5.37", "3.6.18"], description: etcd version. Upgrade one minor version at a time.}
    members: {type: integer, enum: [1, 3, 5], description: Number of members.}
    cpus: {type: cpus, description: CPU share of each member.}
    memory: {type: bytes, minimum: 128Mi, description: Memory limit of each member.}
    disk: {type: bytes, description: Size of each member's volume.}
    quota:
      type: bytes
      minimum: 16Mi
      pattern: "[0-9]+[MG]i"
      description: Size of the database at which writes fail, in Mi or Gi. Defragmentation needs as much again.
    flags: {type: string, description: "Further flags, separated by spaces. Keep a compaction flag, or the history fills the backend quota."}
    peerCertificates:
      type: string
      enum: ["", migrate, workload]
      description: "What members present to each other: workload certificates, or if empty, those of the generated CA. Change it through `migrate`."
    backupStore: {type: string, description: BackupStore for each member's backups. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
  secrets:
    ca: {generate: certificateAuthority, rotate: [dev, production], description: Signs the certificates of clients and of the client port.}
  connect:
    - {label: Endpoint, workload: "Stateful/$(vars.name)", port: client}
    - {label: Client CA, secret: ca}
    - {label: Try, text: "kelson exec $(vars.name) -- sh etcd.sh ctl member list"}
