apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  profile: dev
  set: {version: "17.10"}
  client: client.yaml
  steps:
    - check: [create]
    - check: [write]
    - check: [application, "1"]
    - check: [plaintext]
    - shell: kelson workload-ca rotate --wait
    - check: [application, "2"]
    - upgrade: {replicas: 2, config: max_connections = 200}
    - check: [standbys, sync, "1"]
    - reinstall: {newSecrets: true}
    - upgrade: {version: "18.6", upgradeFrom: "17.10", config: ""}
    - check: [standbys, sync, "1"]
    - check: [verify]
    - plan: {workload: "Stateful/$(vars.name)", name: backup, parameters: {FILE: "${SCRATCH}/dump"}}
    - check: [application, "3"]
    - plan: {workload: "Stateful/$(vars.name)", name: restore, parameters: {FILE: "${SCRATCH}/dump"}}
    - check: [application, "3"]
