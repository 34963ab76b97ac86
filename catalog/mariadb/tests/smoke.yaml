apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  namespace: shop/eu
  set: {version: "10.11.18"}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, first]
    - check: [drill-anonymous]
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - rotate: password
    - upgrade: {version: "10.11.19"}
    - check: [read, first]
