apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, read, drill-anonymous, drill-tls]
    - upgrade: {tls: false}
    - rotate: password
    - check: [read, drill-anonymous]
