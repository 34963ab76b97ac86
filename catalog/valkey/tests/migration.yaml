apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  from: 1.0.0
  profile: production
  agents: 3
  client: client.yaml
  steps:
    - check: [write, first]
    - upgrade: {maxMemory: 500Mi}
    - check: [write, second]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    - profile: production
    - check: [primary, valkey-1]
    - check: [write, third]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - check: [read, first]
    - check: [read, second]
    - check: [read, third]
