apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: etcd
    version: "3.6.18"
    members: 1
    cpus: 0.1
    memory: 256Mi
    disk: 1Gi
    quota: 50% of $(vars.disk)
    flags: --auto-compaction-retention=1h
    peerCertificates: workload
    backupStore: ""
    backupSchedule: "@daily"
