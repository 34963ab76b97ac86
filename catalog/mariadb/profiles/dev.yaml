apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: mariadb
    version: "10.11.19"
    replicas: 1
    database: app
    requireTls: true
    cpus: 0.25
    memory: 512Mi
    disk: 2Gi
    config: ""
    galeraOptions: ""
    backupStore: ""
    backupSchedule: "@daily"
