apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  profile: production
  agents: 3
  client: client.yaml
  steps:
    - check: [write, first]
    - upgrade: {maxMemory: 500Mi}
    - start: [count]
    - shell: &promote >-
        kelson framework call stateful promote "{\"name\": \"$KELSON_PACKAGE_NAME\", \"member\": \"valkey-1\"}"
    - wait: {}
    - check: [stop]
    - finish: {}
    - check: [write, second]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    - shell: *promote
    - wait: {}
    - profile: production
    - check: [primary, valkey-1]
    - check: [write, third]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - check: [read, first]
    - check: [read, second]
    - check: [read, third]
