apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  client: client.yaml
  steps:
    - check: [Hello]
