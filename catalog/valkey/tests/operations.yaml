apiVersion: kelson/v1
kind: PackageTest
metadata: {name: operations}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  client: client.yaml
  timeout: 15m
  steps:
    - check: [write, first]
    - plan: {workload: "Stateful/$(vars.name)", name: backup, parameters: {FILE: "${SCRATCH}/dump.rdb"}}
    - check: [write, second]
    # The drill rotates it under 9.0, whose Sentinels reload differently.
    - shell: kelson workload-ca rotate --wait
    - start: [count]
    - shell: >-
        kelson framework call stateful promote "{\"name\": \"$KELSON_PACKAGE_NAME\", \"member\": \"valkey-2\"}"
    - wait: {}
    - check: [primary, valkey-2]
    - check: [stop]
    - finish: {}
    - plan: {workload: "Stateful/$(vars.name)", name: restore, parameters: {FILE: "${SCRATCH}/dump.rdb"}}
    - check: [absent, second]
    - check: [write, third]
    - reinstall: {}
    - check: [read, first, third]
