apiVersion: kelson/v1
kind: Package
metadata: {name: cassandra}
spec:
  version: 2.1.0
  description: A replicated wide-column database.
  homepage: https://cassandra.apache.org
  license: Apache-2.0
  keywords: [database, nosql, cql]
  options:
    version: {type: string, enum: ["5.0.8", "5.0.9"], description: Cassandra version.}
    nodes:
      type: integer
      minimum: 1
      # A Stateful has at most 250 tasks, and each member has seven.
      maximum: 35
      description: Number of Cassandra nodes. Lowering it, to no fewer than three, first moves their data.
    cpus: {type: cpus, description: CPU share of each node.}
    memory:
      type: bytes
      minimum: 1Gi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each node, in Mi or Gi. The heap gets half, up to 31Gi.
    disk: {type: bytes, description: Size of each node's volume.}
    ringDelaySeconds: {type: integer, minimum: 3, description: How long a joining or leaving node waits for gossip to reach the others.}
    repairInterval: {type: duration, description: "Time between the repairs of each node. Keep it well below `gc_grace_seconds`; 0s disables them."}
    jvmOptions: {type: string, description: "JVM flags, separated by spaces."}
    config: {type: string, description: "Further lines of cassandra.yaml, such as `concurrent_writes: 64`."}
    racks: {type: string, enum: [zone, member], immutable: true, description: "What a new member's rack is named after. Replicas go to different racks."}
    tls:
      type: string
      enum: ["", accept, prefer, require]
      description: "TLS with workload certificates, or none if empty. Change it one value at a time: with `accept` and `prefer`, plaintext still works."
    authentication: {type: boolean, description: "Requires a login for CQL and JMX, and enforces the permissions of roles."}
    backupStore: {type: string, description: BackupStore for each member's backups. Empty disables them.}
    backupSchedule: {type: string, description: "When to take a backup, as a cron expression in UTC."}
  secrets:
    password: {generate: password, description: Password of the superuser `admin`.}
  upgrades:
    - before: 2.0.0
      set: {tls: "", authentication: false, racks: member}
      note: This instance keeps serving plaintext without authentication. To secure it, see the package's README.
  connect:
    - {label: Contact points, workload: "Stateful/$(vars.name)", port: cql}
    - {label: Data center, text: datacenter1}
    - {label: Password of `admin`, secret: password, when: authentication}
    - {label: TLS CA, text: kelson workload-ca show, when: tls}
