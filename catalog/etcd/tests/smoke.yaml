apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  client: client.yaml
  timeout: 20m
  steps:
    - check: [anonymous]
    - check: [write, first]
    - shell: kelson exec "$KELSON_PACKAGE_NAME" -- sh etcd.sh snapshot | grep -ac first/50
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - check: [read, first]
