apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  set: {memory: 96Mi}
  client: client.yaml
  steps:
    - check: [anonymous]
    - check: [write, first]
    - shell: kelson exec "$KELSON_PACKAGE_NAME" -- sh cli.sh get first:7 | grep -x 7
    - shell: kelson exec "$KELSON_PACKAGE_NAME" -- sh cli.sh config get maxmemory | grep -x 50331648
    - kill: {workload: "Stateful/$(vars.name)", subset: primary}
    - check: [read, first]
    - reinstall: {newSecrets: true}
    - check: [read, first]
