apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  namespace: shop/eu
  # This etcd needs no compilation.
  set: {replicas: 1, nodes: 0, nodeMemory: 1Gi, etcd.version: "3.4.16"}
  client: client.yaml
  timeout: 20m
  steps:
    - shell: bash host.sh kubeconfig && bash host.sh record
    - check: [write, kept]
    - upgrade: {nodes: 2}
    - shell: bash host.sh deploy
    - check: [shop]
    - shell: bash host.sh network && bash host.sh limited
    - check: [capacity]
    - kill: {workload: "Service/$(vars.name)-controllers", slot: 0}
    - kill: {workload: "Service/$(vars.name)-scheduler", slot: 0}
    - kill: {workload: "Service/$(vars.name)", slot: 0}
    - kill: {workload: "Stateful/$(vars.etcd)", slot: 0}
    - check: [read, kept]
    - check: [create, second]
    - check: [running, second]
    - kill: {workload: "Stateful/$(vars.name)-nodes", slot: 1}
    - wait: {}
    - shell: bash host.sh import 1
    - check: [shop]
    - upgrade: {nodes: 0}
    - shell: bash host.sh compare
