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
        # It creates its own namespaces and mounts, which the sandbox forbids.
        sandbox: none
        env: {NAME: "$(vars.name)", CPUS: "$(vars.nodeCpus)", POD_RANGE: "$(vars.podRange)"}
        files:
          - {path: node.sh, source: ./node.sh}
          - {path: node-init.sh, source: ./node-init.sh}
          - {path: credentials.sh, source: ./credentials.sh}
          - {path: image.sh, source: ./image.sh}
          - {path: cgroups.sh, source: ./cgroups.sh}
          - {path: network.sh, source: ./network.sh}
          - {path: single-user.sh, source: ./single-user.sh}
          - {path: cluster.yaml, source: ../files/cluster.yaml}
          - {path: Corefile, source: ../files/Corefile}
          - {path: kube-proxy.yaml, source: ../files/kube-proxy.yaml}
          - {path: containerd.toml, source: ../files/containerd.toml}
          - {path: kubelet.yaml, source: ../files/kubelet.yaml}
          - {path: pods.conflist, source: ../files/pods.conflist}
          - {path: ca.pem, secretRef: "$(vars.name)-ca"}
          - {path: kubernetes.lock, source: "./locks/kubernetes-$(vars.version).lock"}
          - {path: add-ons.lock, source: ./locks/add-ons.lock}
          - {path: runtime.lock, source: ./locks/runtime.lock}
        dependencies:
          - {client: conda, lockfile: kubernetes.lock, path: kubernetes}
          - {client: conda, lockfile: add-ons.lock, path: add-ons}
          - {client: debian, lockfile: runtime.lock, path: runtime}
      resources: {cpus: $(vars.nodeCpus), memory: $(vars.nodeMemory), disk: $(vars.nodeDisk)}
      placement:
        constraints:
          - {attribute: isolation.volumes, is: bind}
          - {attribute: isolation.memory, like: "*cgroup-v*"}
      ports:
        - {name: kubelet, servicePort: 10250}
        - {name: health}
        - {name: proxy-health}
        - {name: tunnel, protocol: udp, servicePort: 4789}
        # The node ports 30080 and 30443.
        - {name: http, servicePort: 80}
        - {name: https, servicePort: 443}
      readiness: {http: {port: proxy-health, path: /healthz}, timeout: 10s}
      health: {http: {port: health, path: /healthz}, grace: 5m, timeout: 10s}
      stop: {drain: 0s, grace: 30s}
  plans:
    - name: deploy
      phases: [{name: start, group: node, tasks: [kubelet], strategy: parallel}]
