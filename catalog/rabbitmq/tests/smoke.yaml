apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  namespace: shop/eu
  set: {version: "4.2.4", tls: false, plugins: rabbitmq_shovel}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, first]
    - check: [drill-anonymous]
    - upgrade: {version: "4.2.5", tls: true}
    - check: [drill-tls]
    - check: [read, first]
