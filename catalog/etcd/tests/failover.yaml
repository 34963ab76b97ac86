apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  set: {version: "3.4.16"}
  client: client.yaml
  timeout: 20m
  steps:
    - check: [write, first]
    # The member that created the cluster must not create another.
    - replace: {workload: "Stateful/$(vars.name)", slot: 0}
    - check: [write, second]
    - wait: {}
    - check: [members, first]
    - kill: {workload: "Stateful/$(vars.name)", slot: 1}
    - check: [write, third]
    - upgrade: {version: "3.5.37"}
    - upgrade: {version: "3.6.18"}
    - check: [version, "3.6.18"]
    - check: [read, second]
    # Nor may it create one after a reinstall without its volume.
    - reinstall: {loseVolumes: [0]}
    - check: [members, third]
