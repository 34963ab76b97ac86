apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set:
    version: "4.09"
    backupStore: drill
    cpus: 0.25
    memory: 512Mi
    disk: 1Gi
    etcd.memory: 256Mi
    etcd.disk: 1Gi
  client: client.yaml
  timeout: 12m
  steps:
    - check: [bucket]
  drill:
    # Each node also has a volume server and a member of etcd.
    roles:
      - {workload: "Stateful/$(vars.name)", locate: leader}
      - {workload: "Stateful/$(vars.name)", slot: 200}
    # A hung leader is killed after 29 s, and a new one waits up to 15 s for the volume servers.
    maxPause: 60s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 8333, service: "$(vars.name)", port: s3}]
    scale: {agents: 1, up: {servers: 4}, down: {servers: 3}}
    setting: {s3Flags: -idleTimeout=60}
    upgrade: {version: "4.18"}
    restore: ["Stateful/$(vars.etcd)", "Stateful/$(vars.name)"]
