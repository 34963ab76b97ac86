apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  profile: production
  agents: 3
  client: client-v1.yaml
  timeout: 15m
  steps:
    - check: [write, first]
    - shell: >-
        cd "$(git rev-parse --show-toplevel)" &&
        kelson package upgrade "$KELSON_PACKAGE_NAME" --catalog catalog 2>&1 | grep "would migrate"
    - start: [count]
    - shell: &promote >-
        kelson framework call stateful promote "{\"name\": \"$KELSON_PACKAGE_NAME\", \"member\": \"valkey-1\"}"
    - wait: {}
    - check: [stop]
    - finish: {}
    - check: [write, second]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    - shell: *promote
    - wait: {}
    - profile: production
    - check: [primary, valkey-1]
    - check: [write, third]
    - replace: {workload: "Stateful/$(vars.name)", subset: primary}
    - wait: {}
    # A rolling change of `tls` stalls before a member stops.
    - shell: |
        set -e
        kelson package upgrade "$KELSON_PACKAGE_NAME" --set tls=require
        until kelson logs "$KELSON_PACKAGE_NAME.100" --previous 2>&1 | grep "all members at once"; do sleep 1; done
    - check: [write, fourth]
    - upgrade: {updateStrategy: parallel}
    - upgrade: {updateStrategy: serial}
    - check: [--tls, read, first, second, third, fourth]
    - check: [--tls, write, fifth]
