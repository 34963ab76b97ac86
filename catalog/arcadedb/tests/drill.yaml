apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {cpus: 0.25, memory: 768Mi, disk: 1Gi, jvmOptions: "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, drill-anonymous, drill-tls, followers-reject-writes]
  drill:
    roles: [{workload: "Stateful/$(vars.name)", subset: primary}]
    # Followers leave a silent primary after 8 s, and each round of an election takes up to 10 s.
    maxPause: 60s
    omit: [control-plane-outage, drain, rotate]
