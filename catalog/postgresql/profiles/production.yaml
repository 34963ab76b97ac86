apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [../base/patroni.yaml, ../base/archive-check.yaml]
  vars:
    name: postgresql
    version: "18.6"
    replicas: 3
    cpus: 1
    memory: 2Gi
    disk: 20Gi
    failOverAfter: 10s
    config: ""
    upgradeFrom: none
    application: true
    user: app
    database: app
    requireTls: true
    certificates: workload
    lenientRestore: false
    backupStore: ""
    backupSchedule: "@daily"
    etcd: postgresql-etcd
    archiveUrl: ""
    archiveEndpoint: ""
    archiveRegion: us-east-1
    archiveAccessKey: ""
    archiveInterval: 24h
    archiveDays: 14
    recoverFrom: ""
    recoverTo: latest
