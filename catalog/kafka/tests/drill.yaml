apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set:
    version: "4.3.2"
    backupStore: drill
    outsidePort: 9200
    memory: 640Mi
    disk: 1Gi
    controllerMemory: 512Mi
    controllerDisk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
    config: offsets.topic.num.partitions=3
  client: client.yaml
  timeout: 12m
  steps:
    - check: [create, drill, "1"]
    - check: [write, first]
  drill:
    roles:
      - {workload: "Stateful/$(vars.name)", locate: leader}
      - {workload: "Stateful/$(vars.name)", locate: controller}
    # A request to a silent controller times out after 30 s, and a broker's session after 9 s.
    maxPause: 60s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside:
      - {listen: 9199, service: "$(vars.name)", port: outside, subset: broker}
      - {listen: 9200, service: "$(vars.name)", port: outside, subset: broker-0}
      - {listen: 9201, service: "$(vars.name)", port: outside, subset: broker-1}
      - {listen: 9202, service: "$(vars.name)", port: outside, subset: broker-2}
    scale: {agents: 1, up: {brokers: 4}, down: {brokers: 3}}
    setting: {memory: 768Mi}
    upgrade: {version: "4.4.0"}
    restore: ["Stateful/$(vars.name)"]
