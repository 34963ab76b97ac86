apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 4
  set:
    version: "5.0.8"
    memory: 1Gi
    disk: 1Gi
    ringDelaySeconds: 5
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
  client: client.yaml
  timeout: 8m
  steps:
    - check: [create]
    - check: [write, "300"]
    - start: [write]
    # The member that created the ring returns on another node, with an empty volume.
    - replace: {workload: "Stateful/$(vars.name)", slot: 0}
    - check: [verify]
    - wait: {}
    - check: [holds, node-0, "300"]
    - check: [ring]
    - upgrade: {version: "5.0.9"}
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - check: [verify]
    - check: [ring]
