apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  profile: dev
  set: {minWorkers: 1, maxWorkers: 1}
  client: client.yaml
  timeout: 15m
  steps:
    - kill: {workload: "SparkMaster/$(vars.name)", slot: 0}
    - wait: {}
    - check: [recovered]
    - check: [pi]
    - check: [rejected]
