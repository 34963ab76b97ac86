apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base/postgresql.yaml]
  vars:
    name: postgresql
    version: "18.6"
    replicas: 1
    cpus: 0.25
    memory: 256Mi
    disk: 2Gi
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
