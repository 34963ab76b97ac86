apiVersion: kelson/v1
kind: PackageTest
metadata: {name: move}
spec:
  format: 2
  set: {servers: 2}
  client: client.yaml
  timeout: 15m
  steps:
    - check: [init]
    - check: [write, first]
    - upgrade: {servers: 1}
    - shell: bash volumes.sh sealed
    # The repair member restarts while the moved files are read-only.
    - kill: {workload: "Stateful/$(vars.name)", slot: 300}
    - wait: {}
    - shell: bash volumes.sh reopened
    - check: [write, second]
    - check: [read, first, second]
