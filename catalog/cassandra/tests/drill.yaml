apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set:
    version: "5.0.8"
    backupStore: drill
    memory: 1Gi
    disk: 1Gi
    ringDelaySeconds: 8
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
  client: client.yaml
  timeout: 15m
  steps:
    - check: [create]
  drill:
    # All members are equal, but this one created the ring.
    roles: [{workload: "Stateful/$(vars.name)", slot: 0}]
    # The failure detector convicts after about 20 s, and the client's connection attempts take 10 s.
    maxPause: 45s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 9042, service: "$(vars.name)", port: cql}]
    scale: {agents: 1, up: {nodes: 4}, down: {nodes: 3}}
    setting: {config: "concurrent_writes: 16"}
    upgrade: {version: "5.0.9"}
    restore: ["Stateful/$(vars.name)"]
