apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  # This etcd needs no compilation.
  set: {nodes: 0, etcd.version: "3.4.16"}
  client: client.yaml
  timeout: 20m
  steps:
    - shell: bash host.sh kubeconfig
    - check: [host]
    - check: [anonymous]
    # The controller manager creates the pod, and the scheduler finds no node.
    - check: [create, first]
    - check: [pending, first]
