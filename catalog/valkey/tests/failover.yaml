apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  set: {version: "9.0.3"}
  client: client.yaml
  steps:
    - check: [write, first]
    - plan: {workload: "Stateful/$(vars.name)", name: backup, parameters: {FILE: "${SCRATCH}/dump.rdb"}}
    - check: [write, second]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - check: [read, second]
    - wait: {}
    - start: [count]
    - shell: >-
        kelson framework call stateful promote "{\"name\": \"$KELSON_PACKAGE_NAME\", \"member\": \"valkey-0\"}"
    - wait: {}
    - check: [primary, valkey-0]
    - upgrade: {version: "9.1.0"}
    - check: [stop]
    - finish: {}
    - check: [version, "9.1.0"]
    - check: [read, second]
    - plan: {workload: "Stateful/$(vars.name)", name: restore, parameters: {FILE: "${SCRATCH}/dump.rdb"}}
    - check: [read, first]
    - check: [absent, second]
    - check: [write, third]
    - reinstall: {}
    - check: [read, first]
    - check: [read, third]
