apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {version: "9.0.3", backupStore: drill, memory: 128Mi, disk: 256Mi}
  client: drill-client.yaml
  timeout: 6m
  steps:
    - check: [metrics]
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", subset: primary}
      - {workload: "Stateful/$(vars.name)", subset: followers}
    # 3 s to detect the failure, 6 s to repeat a split vote, the promotion and the client's timeout.
    maxPause: 15s
    lossWindow: 5s
    metrics: {workload: "Service/$(vars.name)-metrics", port: metrics}
    outside: [{listen: 6379, service: "$(vars.name)", port: valkey, subset: primary}]
    scale: {agents: 1, up: {replicas: 4}, down: {replicas: 3}}
    setting: {config: maxmemory-policy volatile-lru}
    upgrade: {version: "9.1.0"}
    restore: ["Stateful/$(vars.name)"]
