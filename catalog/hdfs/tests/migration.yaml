# A rolling update of all members, from the released package, while a client writes.
apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  profile: production
  agents: 3
  set:
    nameMemory: 1Gi
    memory: 512Mi
    jvmOptions: &jvm -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    zookeeper.servers: 1
    zookeeper.tls: accept
    zookeeper.authentication: false
    zookeeper.memory: 256Mi
    zookeeper.jvmOptions: *jvm
  client: client.yaml
  timeout: 20m
  steps:
    - start: [keep_writing]
    - shell: until [ -e "$SCRATCH/writing" ]; do sleep 1; done
    - shell: >-
        cd "$(git rev-parse --show-toplevel)" &&
        kelson package upgrade "$KELSON_PACKAGE_NAME" --catalog catalog 2>&1 | grep "would migrate"
    - profile: production
    - check: [racks, /zone-1, /zone-2, /zone-3]
    - shell: touch "$SCRATCH/stop"
    - finish: {}
