apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {version: "10.11.18", backupStore: drill, cpus: 0.25, memory: 512Mi, disk: 1Gi}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, first]
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", subset: primary}
    # Galera evicts a member within 15 s, and installs the new view within 7.5 s.
    maxPause: 30s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 3306, service: "$(vars.name)", port: sql, subset: primary}]
    restore: ["Stateful/$(vars.name)"]
    omit: [control-plane-outage, drain, rotate]
