apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: seaweedfs
    version: "4.18"
    servers: 1
    copies: 1
    spread: node
    tls: false
    s3Flags: ""
    accessKey: admin
    cpus: 0.1
    memory: 512Mi
    disk: 10Gi
    backupStore: ""
    backupSchedule: "@daily"
