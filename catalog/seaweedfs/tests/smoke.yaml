apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 10m
  steps:
    - check: [init]
    - check: [drill-anonymous]
    - check: [write, first]
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - kill: {workload: "Stateful/$(vars.name)", slot: 100}
    - kill: {workload: "Stateful/$(vars.name)", slot: 200}
    - wait: {}
    - check: [write, second]
    - check: [read, first, second]
