apiVersion: kelson/v1
kind: Package
metadata: {name: etcd}
spec:
  version: 1.1.0
  description: A strongly consistent key-value store, with mutual TLS.
  homepage: https://etcd.io
  license: Apache-2.0
  keywords: [database, coordination, raft, kubernetes]
  upgrades:
    - before: 1.1.0
      keep: [version]
      note: etcd 3.4 is no longer supported. Upgrade with --set version=3.5.37, and then with --set version=3.6.18.
  options:
    version: {type: string, enum: ["3.4.9", "3.4.16", "3.5.37", "3.6.18"], description: etcd version. Upgrade one minor version at a time.}
    members: {type: integer, enum: [1, 3], immutable: true, description: Number of members.}
    cpus: {type: cpus, description: CPU share of each member.}
    memory: {type: bytes, minimum: 128Mi, description: Memory limit of each member.}
    disk: {type: bytes, description: Size of each member's volume.}
    flags: {type: string, description: "Further flags, separated by spaces. Keep a compaction flag, or the history fills the backend quota."}
  secrets:
    ca: {generate: certificateAuthority, description: Signs the certificates of members and clients.}
  connect:
    - {label: Endpoint, workload: "Stateful/$(vars.name)", port: client}
    - {label: Client CA, secret: ca}
    - {label: Try, text: "kelson exec $(vars.name) -- sh etcd.sh ctl member list"}
