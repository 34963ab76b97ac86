apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  steps:
    - check: [Hello]
