# Each block has one replica, so the scale-down loses those that it does not move.
apiVersion: kelson/v1
kind: PackageTest
metadata: {name: scaling}
spec:
  format: 2
  set: {dataNodes: 2, config: dfs.namenode.decommission.interval=3s}
  client: client.yaml
  timeout: 15m
  steps:
    - check: [write, first]
    - check: [write, second]
    - check: [holds, data-1]
    - upgrade: {dataNodes: 1}
    - check: [read]
    - upgrade: {dataNodes: 2}
    - check: [write, third]
    - check: [write, fourth]
    - check: [holds, data-1]
