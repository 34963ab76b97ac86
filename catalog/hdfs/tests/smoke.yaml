apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 15m
  steps:
    - check: [write, first]
    - kill: {workload: "Stateful/$(vars.name)", slot: 100}
    - wait: {}
    - check: [read]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.200" -- bash hdfs.sh fsck / | grep "is HEALTHY"
