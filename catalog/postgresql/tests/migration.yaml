apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 30m
  from: 1.0.0
  set: {memory: 384Mi, disk: 2Gi}
  client: client-v1.yaml
  steps:
    - check: [create]
    - check: [sql, "create role app login password 'ours'"]
    - start: [keep-writing]
    - shell: sh operate.sh promote postgresql-1
    - wait: {}
    - shell: >-
        cd "$(git rev-parse --show-toplevel)" &&
        kelson package upgrade "$KELSON_PACKAGE_NAME" --catalog catalog 2>&1 | grep "would migrate"
    - profile: production
    - check: [standbys, quorum, "2"]
    - check: [login, app, ours]
    - check: [plaintext-login]
    - upgrade: {requireTls: true, certificates: workload}
    - check: [plaintext]
    - check: [write]
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - check: [verify]
