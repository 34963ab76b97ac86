apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 10m
  namespace: shop/eu
  set: {version: "18.4", memory: 384Mi, disk: 2Gi, requireTls: true, config: max_connections = 200}
  client: client.yaml
  steps:
    - check: [create]
    - check: [application, "1"]
    - check: [plaintext]
    - check: [read-only]
    - check: [metric, '^pg_stat_database_xact_commit.datname="app"']
    - start: [keep-writing]
    - check: [write]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - check: [write]
    - wait: {}
    - check: [standbys, quorum, "2"]
    - kill: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    - shell: sh operate.sh promote postgresql-0
    - wait: {}
    # A minor version and a lower limit, and then new secrets.
    - upgrade: {version: "18.6", config: ""}
    - check: [is, show max_connections, "100"]
    - shell: kelson package upgrade postgresql --rotate internal --rotate ca --rotate app-password --wait
    - check: [application, "2"]
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - check: [verify]
    - plan: {workload: "Stateful/$(vars.name)", name: backup, parameters: {FILE: orders.dump}}
    - check: [erase]
    - plan: {workload: "Stateful/$(vars.name)", name: restore, parameters: {FILE: orders.dump}}
    - reinstall: {}
    - check: [standbys, quorum, "2"]
    - upgrade: {replicas: 1}
    - check: [write]
    - check: [verify]
