apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  profile: dev
  client: client.yaml
  steps:
    - check: [create]
    - check: [produce, "100"]
    - check: [verify]
