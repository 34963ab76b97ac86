apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 8m
  steps:
    - check: [count, first, "1"]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.100" -- bash yarn.sh application -list -appStates FINISHED | grep SUCCEEDED
