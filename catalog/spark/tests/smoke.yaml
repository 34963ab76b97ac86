apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  profile: dev
  set: {maxWorkers: 1}
  client: client.yaml
  timeout: 8m
  steps:
    - check: [pi]
    - check: [rejected]
