# Two tiers on two hosts with the packaged settings, where the nodes run as the task user.
apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 2
  # This etcd needs no compilation.
  set: {replicas: 1, nodes: 2, nodeDisk: 2Gi, etcd.members: 1, etcd.disk: 1Gi, etcd.version: "3.4.16"}
  client: client.yaml
  timeout: 20m
  steps:
    - shell: bash host.sh deploy
    - check: [shop]
    - shell: bash host.sh network
  drill:
    roles: [{workload: "Service/$(vars.name)", slot: 0}]
    maxPause: 30s
    # The application has one replica of each tier.
    omit: [node-loss, partition, drain, rotate]
