apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restart}
spec:
  format: 2
  set: {replicas: 3}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write]
    - killAll: Stateful/$(vars.name)
    - wait: {}
    - check: [read]
