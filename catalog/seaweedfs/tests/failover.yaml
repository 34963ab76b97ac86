apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  client: client.yaml
  timeout: 20m
  steps:
    - check: [init]
    - check: [anonymous]
    - check: [write, first]
    - replace: {workload: "Stateful/$(vars.name)", slot: 100}
    - check: [write, second]
    - wait: {}
    - shell: sh replicated.sh
    - replace: {workload: "Stateful/$(vars.name)", slot: 101}
    - check: [read, first, second]
    - wait: {}
    - shell: sh replicated.sh
    - upgrade: {memory: 1200Mi, servers: 2}
    - check: [write, third]
    - check: [read, first, second, third]
