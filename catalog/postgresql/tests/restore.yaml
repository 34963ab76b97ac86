apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restore}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 10m
  set: {memory: 384Mi, disk: 2Gi}
  client: client.yaml
  steps:
    - shell: sh operate.sh add-store
    - check: [create]
    - upgrade: {backupStore: local}
    - check: [write]
    - check: [application, "1"]
    - check: [sql, "create role reports login password 'ours'"]
    - shell: kelson backup create Stateful/postgresql --wait
    - check: [erase]
    - check: [sql, drop role reports]
    - check: [sql, drop database app]
    # The passwords in git win over those in the backup.
    - shell: kelson package upgrade postgresql --rotate password --wait
    - shell: kelson backup restore Stateful/postgresql --yes --wait
    - wait: {}
    - check: [verify]
    - check: [application, "2"]
    - check: [login, reports, ours]
