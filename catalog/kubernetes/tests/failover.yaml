apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  namespace: shop/eu
  set: {replicas: 1, nodes: 0, nodeMemory: 1Gi}
  client: client.yaml
  timeout: 20m
  steps:
    - shell: bash host.sh kubeconfig && bash host.sh record
    - check: [write, kept]
    - upgrade: {nodes: 1}
    - shell: bash host.sh import
    - check: [create, first]
    - check: [running, first]
    - check: [network, first]
    - check: [capacity]
    - kill: {workload: "Service/$(vars.name)-controllers", slot: 0}
    - kill: {workload: "Service/$(vars.name)-scheduler", slot: 0}
    - kill: {workload: "Service/$(vars.name)", slot: 0}
    - kill: {workload: "Stateful/$(vars.etcd)", slot: 0}
    - check: [read, kept]
    - check: [running, first]
    - check: [create, second]
    - check: [running, second]
    - kill: {workload: "Stateful/$(vars.name)-nodes", slot: 0}
    - wait: {}
    - shell: bash host.sh import
    - check: [running, first]
    - upgrade: {nodes: 0}
    - shell: bash host.sh compare
