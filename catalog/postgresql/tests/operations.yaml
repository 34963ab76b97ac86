apiVersion: kelson/v1
kind: PackageTest
metadata: {name: operations}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 30m
  namespace: shop/eu
  set: {memory: 384Mi, disk: 2Gi, etcd.members: 1}
  client: client.yaml
  steps:
    - shell: sh operate.sh add-store
    - check: [create]
    - upgrade: {backupStore: local}
    - check: [application, "1"]
    - check: [read-only]
    - check: [metric, '^pg_stat_database_xact_commit.datname="app"']
    - start: [keep-writing]
    - kill: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    - shell: sh operate.sh promote postgresql-2
    - wait: {}
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - plan: {workload: "Stateful/$(vars.name)", name: backup, parameters: {FILE: orders.dump, DATABASE: postgres}}
    - check: [erase]
    - plan: {workload: "Stateful/$(vars.name)", name: restore, parameters: {FILE: orders.dump, DATABASE: postgres}}
    - check: [verify]
    # Unlike in the drill, etcd still knows the replaced database.
    - check: [sql, "create role reports login password 'ours'"]
    - shell: kelson backup create Stateful/postgresql --wait
    - check: [sql, "drop table orders; drop role reports"]
    - check: [sql, drop database app]
    # The passwords in git win over those in the backup.
    - shell: kelson package upgrade postgresql --rotate password --wait
    - shell: kelson backup restore Stateful/postgresql --yes --wait
    - wait: {}
    - check: [application, "2"]
    - check: [login, reports, ours]
    - reinstall: {newSecrets: true}
    - check: [standbys, quorum, "2"]
    - upgrade: {replicas: 1}
    - check: [write]
    - check: [verify]
