apiVersion: kelson/v1
kind: PackageTest
metadata: {name: operations}
spec:
  format: 2
  profile: dev
  set: {nodes: 3}
  client: client.yaml
  timeout: 8m
  steps:
    - check: [create]
    - check: [write, "100"]
    # All members are down at once, and each returns with other ports.
    - kill: {workload: "Stateful/$(vars.name)", slot: 2}
    - kill: {workload: "Stateful/$(vars.name)", slot: 1}
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [verify]
    - check: [ring]
    - upgrade: {nodes: 4}
    - check: [ring]
    - plan: {workload: "Stateful/$(vars.name)", name: cleanup}
    - shell: sh scale-down.sh keep-too-few
    - check: [ring]
    - shell: sh scale-down.sh without-decommission
    - upgrade: {nodes: 4}
    - shell: sh scale-down.sh decommission
    - upgrade: {nodes: 3}
    - check: [ring]
    - check: [verify]
