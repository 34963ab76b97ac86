apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  set: {servers: 1}
  client: client.yaml
  steps:
    - check: [drill-anonymous]
    - check: [write, first]
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    # Editing the overlay bypasses the immutable option, but not the Stateful's fixed count.
    - shell: |
        set -e
        cd "$(git rev-parse --show-toplevel)"
        sed -i 's/servers: 1/servers: 3/' kelson/packages/zookeeper.yaml
        if kelson plan >"$SCRATCH/plan" 2>&1; then exit 1; fi
        grep fixedCount "$SCRATCH/plan"
        git checkout kelson/packages/zookeeper.yaml
    - check: [read, first]
    - shell: kelson exec "$KELSON_PACKAGE_NAME.0" -- bash zookeeper.sh cli get /first/7 | grep -x "first 7"
