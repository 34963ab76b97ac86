apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  # The nodes of 1.0.0 need cgroup v1.
  # This etcd needs no compilation.
  set: {nodes: 0, etcd.version: "3.4.16"}
  client: client.yaml
  timeout: 20m
  steps:
    - shell: bash host.sh kubeconfig
    - check: [create, first]
    - upgrade: {nodes: 1}
    - shell: bash host.sh import 0
    - check: [running, first]
