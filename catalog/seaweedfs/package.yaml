apiVersion: kelson/v1
kind: Package
metadata: {name: seaweedfs}
spec:
  version: 1.2.0
  description: An S3 object store, replicated and authenticated.
  homepage: https://github.com/seaweedfs/seaweedfs
  license: Apache-2.0
  keywords: [storage, s3, objects, backup]
  upgrades:
    - before: 1.1.0
      set: {tls: false, spread: node}
      note: The S3 port stays plaintext until you set tls=true.
  options:
    version: {type: string, enum: ["4.09", "4.18"], description: SeaweedFS version.}
    servers: {type: integer, minimum: 1, maximum: 100, description: Number of volume servers. Writes survive a node failure if it exceeds copies.}
    copies: {type: integer, minimum: 1, maximum: 3, immutable: true, description: Copies of each object.}
    spread: {type: string, enum: [node, zone], immutable: true, description: "What the copies of an object never share. A node without a zone counts as its own."}
    tls: {type: boolean, description: Serve S3 over HTTPS instead of HTTP.}
    s3Flags: {type: string, description: "Further flags of `weed s3`, separated by spaces."}
    backupStore: {type: string, description: BackupStore for the objects and their names. Empty disables backups.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
    etcd: {type: string, profiles: [production], pattern: ".+", immutable: true, description: The etcd instance for metadata.}
    accessKey: {type: string, pattern: "[A-Za-z0-9_-]{3,64}", description: ID of the S3 key.}
    cpus: {type: cpus, description: CPU share of each volume server and gateway.}
    memory: {type: bytes, minimum: 512Mi, description: Memory limit of each volume server and gateway.}
    disk: {type: bytes, description: Size of each volume server's volume.}
  secrets:
    secret-key: {generate: password, description: Secret of the S3 key.}
    ca: {generate: certificateAuthority, rotate: [dev, production], description: Signs the certificates of the servers. It grants full access.}
    root-ca: {generate: certificateAuthority, rotate: [dev, production], description: "Signs ca, and grants the same access. Rotate one at a time."}
  dependencies:
    - {package: etcd, option: etcd, suffix: etcd, forward: [backupStore, backupSchedule]}
  connect:
    - {label: S3 endpoint, workload: "Stateful/$(vars.name)", port: s3}
    - {label: Access key, text: "$(vars.accessKey)"}
    - {label: Secret key, secret: secret-key}
    - {label: TLS CA, text: kelson workload-ca show, when: tls}
