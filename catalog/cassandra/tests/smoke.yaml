apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 8m
  steps:
    - check: [create]
    - check: [drill-anonymous]
    - check: [restricted]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.0" -- python/bin/python3 node.py nodetool flush shop
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [read]
