apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  set:
    ringDelaySeconds: 6
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
  client: client-plaintext.yaml
  timeout: 12m
  steps:
    - check: [create]
    - upgrade: {}
    - check: [read]
    - check: [open-to-peers]
    - upgrade: {tls: accept}
    # From here on, a member becomes ready only if the other one reaches it.
    - upgrade: {nodes: 2}
    - upgrade: {tls: prefer, repairInterval: 1m}
    - check: [ring, node-0, node-1]
    - check: [read]
    - check: [repaired]
    - upgrade: {tls: require, authentication: true, repairInterval: 72h}
