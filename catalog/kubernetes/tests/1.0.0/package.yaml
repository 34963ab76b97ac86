apiVersion: kelson/v1
kind: Package
metadata: {name: kubernetes}
spec:
  version: 1.0.0
  description: A Kubernetes control plane, and nodes that run as tasks.
  homepage: https://kubernetes.io
  license: Apache-2.0
  keywords: [containers, kubectl, kubelet]
  options:
    version: {type: string, enum: ["1.34.3"], description: Kubernetes version.}
    etcd: {type: string, pattern: ".+", immutable: true, description: The etcd instance.}
    replicas: {type: integer, minimum: 1, maximum: 5, description: Number of each control plane component.}
    cpus: {type: cpus, description: CPU share of each API server.}
    memory: {type: bytes, minimum: 512Mi, description: Memory limit of each API server.}
    controllerMemory: {type: bytes, minimum: 128Mi, description: Memory limit of each controller manager and scheduler.}
    nodes: {type: integer, minimum: 0, maximum: 100, description: Number of nodes. They need root agents.}
    nodeCpus: {type: cpus, description: "CPU share of each node, which its pods can request."}
    nodeMemory: {type: bytes, minimum: 512Mi, description: Memory limit of each node. Its pods can request all but 256Mi.}
    nodeDisk: {type: bytes, description: Disk space that each node reserves for images and pods.}
  secrets:
    ca: {generate: certificateAuthority, description: Signs the certificates of components and users.}
    service-accounts: {generate: certificateAuthority, description: Its key signs service account tokens.}
  dependencies:
    - {package: etcd, option: etcd}
  requires:
    - attribute: isolation.volumes
      like: bind
      when: nodes
      fix: run an agent as root, or install only the control plane with --set nodes=0
    - attribute: isolation.memory
      like: "*cgroup-v1*"
      when: nodes
      fix: run a root agent on a host with cgroup v1 or hybrid cgroups, or use --set nodes=0
  connect:
    - {label: API server, workload: "Service/$(vars.name)", port: https}
    - {label: Kubeconfig, text: "(umask 077 && kelson exec $(vars.name) -- bash control.sh kubeconfig > kubeconfig)"}
