apiVersion: kelson/v1
kind: PackageTest
metadata: {name: enable-tls}
spec:
  format: 2
  set: {replicas: 2, tls: ""}
  client: client.yaml
  steps:
    - check: [write, first]
    - upgrade: {tls: require, updateStrategy: parallel}
    - check: [write, second]
    - check: [read, first, second]
