apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {version: "18.4", backupStore: drill, memory: 384Mi, disk: 1Gi, etcd.disk: 512Mi}
  client: drill-client.yaml
  timeout: 10m
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", subset: primary}
      - {workload: "Stateful/$(vars.name)", subset: followers}
    # The lease of 20 s, which an election in etcd renews, 9 s of retries, and the promotion.
    maxPause: 40s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 5432, service: "$(vars.name)", port: sql, subset: primary}]
    scale: {agents: 1, up: {replicas: 4}, down: {replicas: 3}}
    # Standbys must raise this before their primary, and lower it afterwards.
    setting: {config: max_connections = 200}
    upgrade: {version: "18.6"}
    restore: ["Stateful/$(vars.name)"]
