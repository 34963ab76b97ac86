apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  profile: production
  agents: 2
  namespace: shop/eu
  set:
    # Neither broker has a quorum unless it reaches the other.
    brokers: 2
    memory: 640Mi
    disk: 1Gi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
    config: offsets.topic.num.partitions=3
  client: client-plaintext.yaml
  timeout: 10m
  steps:
    - check: [write, first]
    - upgrade: {}
    - check: [write, second]
    - upgrade: {security: accept}
    - upgrade: {security: prefer}
    - check: [read, first, second]
    - upgrade: {security: require}
    - shell: >-
        kelson exec "$KELSON_PACKAGE_NAME.0" -- bash kafka.sh tool consumer.ConsoleConsumer
        --topic first --from-beginning --max-messages 120 | grep -x 119
