apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {version: "3.5.37", backupStore: drill, memory: 256Mi, disk: 1Gi}
  client: drill-client.yaml
  timeout: 5m
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", locate: leader}
      - {workload: "Stateful/$(vars.name)", locate: follower}
    maxPause: 15s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 2379, service: "$(vars.name)", port: client}]
    scale: {agents: 2, up: {members: 5}, down: {members: 3}}
    setting: {flags: --auto-compaction-retention=2h}
    upgrade: {version: "3.6.18"}
    restore: ["Stateful/$(vars.name)"]
