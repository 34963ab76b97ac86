# A job outlives the rolling update from the released package.
apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  client: client.yaml
  timeout: 15m
  steps:
    - check: [submit, first]
    - upgrade: {}
    - check: [complete, first]
    - check: [rest_submission, "200"]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.100" -- bash yarn.sh application -list -appStates FINISHED | grep SUCCEEDED
