apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: kubernetes
    version: "1.34.3"
    etcd: etcd
    replicas: 1
    cpus: 0.25
    memory: 768Mi
    controllerMemory: 256Mi
    nodes: 1
    nodeCpus: 0.5
    nodeMemory: 1Gi
    nodeDisk: 2Gi
