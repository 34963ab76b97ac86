apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)-nodes
  lifecycle: {dependsOn: [{kind: Service, name: "$(vars.name)"}]}
spec:
  groups: [{name: node, count: $(vars.nodes)}]
  minHealthyTime: 1s
  tasks:
    - name: kubelet
      group: node
      run:
        command: bash
        args: [node.sh, serve]
        dns: cluster
        env: {NAME: "$(vars.name)", CPUS: "$(vars.nodeCpus)"}
        files:
          - {path: node.sh, source: ./node.sh}
          - {path: node-init.sh, source: ./node-init.sh}
          - {path: credentials.sh, source: ./credentials.sh}
          - {path: image.sh, source: ./image.sh}
          - {path: containerd.toml, source: ../files/containerd.toml}
          - {path: kubelet.yaml, source: ../files/kubelet.yaml}
          - {path: pods.conflist, source: ../files/pods.conflist}
          - {path: ca.pem, secretRef: "$(vars.name)-ca"}
          - {path: kubernetes.lock, source: "./locks/kubernetes-$(vars.version).lock"}
          - {path: runtime.lock, source: ./locks/runtime.lock}
        dependencies:
          - {client: conda, lockfile: kubernetes.lock, path: kubernetes}
          - {client: debian, lockfile: runtime.lock, path: runtime}
      resources: {cpus: $(vars.nodeCpus), memory: $(vars.nodeMemory), disk: $(vars.nodeDisk)}
      placement:
        constraints:
          - {attribute: isolation.volumes, is: bind}
          - {attribute: isolation.memory, like: "*cgroup-v1*"}
      ports: [{name: kubelet, servicePort: 10250}, {name: health}]
      health: {http: {port: health, path: /healthz}, grace: 5m, timeout: 10s}
      stop: {drain: 0s, grace: 30s}
  plans:
    - name: deploy
      phases: [{name: start, group: node, tasks: [kubelet], strategy: parallel}]
