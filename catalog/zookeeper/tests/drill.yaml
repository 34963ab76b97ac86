apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set:
    version: "3.9.5"
    backupStore: drill
    memory: 256Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
  client: client.yaml
  timeout: 5m
  steps:
    - check: [foreign-peer]
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", locate: leader}
      - {workload: "Stateful/$(vars.name)", locate: follower}
    maxPause: 30s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 2181, service: "$(vars.name)", port: client}]
    scale: {up: {observers: 1}, down: {observers: 0}}
    setting: {config: maxSessionTimeout=60000}
    upgrade: {version: "3.9.6"}
    restore: ["Stateful/$(vars.name)"]
