apiVersion: kelson/v1
kind: Service
metadata: {name: site, namespace: shop}
spec:
  init:
    - name: count
      run:
        image: 127.0.0.1:5000/site:1
        command: /mnt/busybox
        args: [sh, -c, echo started >> /srv/data/starts]
        mounts: [{hostPath: /mnt, path: /mnt, readOnly: true}]
  run:
    image: 127.0.0.1:5000/site:1
    mounts: [{hostPath: /mnt, path: /mnt, readOnly: true}]
    files: [{path: /greeting.lock, source: ./greeting.lock}]
    dependencies: [{client: debian, lockfile: /greeting.lock, path: /srv/dependency}]
  ports: [{name: http, containerPort: 8080, servicePort: 80}]
  volumes: [{name: data, size: 1Mi, path: /srv/data}]
  resources: {cpus: 0.02, memory: 32Mi}
  readiness: {http: {port: http}, interval: 1s}
  stop: {grace: 1s}
  unreachable: {replaceAfter: never}
  update: {minHealthyTime: 100ms}
---
apiVersion: kelson/v1
kind: Route
metadata: {name: site, namespace: shop}
spec:
  hosts: [localhost]
  tls: {secretRef: site-tls}
  rules: [{path: /, service: site, port: http}]
---
apiVersion: kelson/v1
kind: AgentPool
metadata: {name: edge}
spec:
  ingress: {agents: [agt_1]}
