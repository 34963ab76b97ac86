apiVersion: kelson/v1
kind: PackageTest
metadata: {name: scaling}
spec:
  format: 2
  profile: production
  agents: 4
  set:
    brokers: 4
    controllers: 0
    memory: 640Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
    config: offsets.topic.num.partitions=3
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, replicated]
    # Without its volume, the first member must not create a second quorum.
    - replace: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [write, single, "1"]
    - upgrade: {brokers: 3}
    - check: [read, replicated, single]
    - check: [spread, replicated, "3"]
    - plan: {workload: "Stateful/$(vars.name)", name: finalize}
    # A broker that returns is no longer cordoned.
    - upgrade: {brokers: 4}
    - check: [write, later]
    - check: [spread, later, "3"]
    - plan: {workload: "Stateful/$(vars.name)", name: drain, parameters: {KEEP: "4"}}
    - check: [balanced]
    - check: [read, replicated, single]
