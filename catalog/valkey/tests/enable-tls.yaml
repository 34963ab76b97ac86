apiVersion: kelson/v1
kind: PackageTest
metadata: {name: enable-tls}
spec:
  format: 2
  set: {replicas: 2, tls: ""}
  client: client.yaml
  steps:
    - check: [write, first]
    - start: [count]
    - shell: >-
        kelson framework call stateful promote "{\"name\": \"$KELSON_PACKAGE_NAME\", \"member\": \"valkey-1\"}"
    - wait: {}
    - check: [stop]
    - finish: {}
    - upgrade: {tls: require, updateStrategy: parallel}
    - check: [write, second]
    - shell: |
        set -e
        kelson package upgrade "$KELSON_PACKAGE_NAME" --set "config=appendonly no" --set updateStrategy=serial
        until kelson logs "$KELSON_PACKAGE_NAME" --previous 2>&1 | grep "changes appendonly"; do sleep 1; done
    - upgrade: {config: ""}
    - check: [read, first, second]
