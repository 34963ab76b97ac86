apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 15m
  steps:
    - check: [rest_submission, "403"]
    - check: [nodes, "1"]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.100" -- bash yarn.sh node -list | grep RUNNING
