apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 8m
  steps:
    - check: [write, first]
    - check: [drill-anonymous]
    - shell: |
        set -e
        tool() { kelson exec "$KELSON_PACKAGE_NAME.0" -- bash kafka.sh tool "$@"; }
        echo 'SCRAM-SHA-512=password=example' | kelson exec -i "$KELSON_PACKAGE_NAME.0" -- bash kafka.sh tool \
          ConfigCommand --alter --user shop --add-config-file /dev/stdin
        tool AclCommand --add --allow-principal User:shop --producer --topic first
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [restricted, shop, example, first, second]
    - check: [read, first]
