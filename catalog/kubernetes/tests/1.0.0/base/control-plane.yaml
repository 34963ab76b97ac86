apiVersion: kelson/v1
kind: Service
metadata:
  name: $(vars.name)
  lifecycle: {dependsOn: [{kind: Stateful, name: "$(vars.etcd)"}]}
spec:
  instances: $(vars.replicas)
  run:
    command: bash
    args: [control.sh, api-server]
    dns: cluster
    env: {NAME: "$(vars.name)", ETCD: "$(vars.etcd)"}
    files:
      - {path: control.sh, source: ./control.sh}
      - {path: credentials.sh, source: ./credentials.sh}
      - {path: ca.pem, secretRef: "$(vars.name)-ca"}
      - {path: etcd-ca.pem, secretRef: "$(vars.etcd)-ca"}
      - {path: service-accounts.pem, secretRef: "$(vars.name)-service-accounts"}
      - {path: kubernetes.lock, source: "./locks/kubernetes-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: kubernetes.lock, path: dist}]
  update: {minHealthyTime: 1s}
  resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
  ports: [{name: https, servicePort: 443}]
  readiness: {http: {port: https, scheme: https, path: /readyz}, interval: 2s}
  # Watches never end, so draining would only wait.
  stop: {drain: 1s}
---
apiVersion: kelson/v1
kind: Service
metadata:
  name: $(vars.name)-controllers
  lifecycle: {dependsOn: [{kind: Service, name: "$(vars.name)"}]}
spec:
  instances: $(vars.replicas)
  run:
    command: bash
    args: [control.sh, controllers]
    dns: cluster
    env: {NAME: "$(vars.name)"}
    files:
      - {path: control.sh, source: ./control.sh}
      - {path: credentials.sh, source: ./credentials.sh}
      - {path: ca.pem, secretRef: "$(vars.name)-ca"}
      - {path: kubernetes.lock, source: "./locks/kubernetes-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: kubernetes.lock, path: dist}]
  update: {minHealthyTime: 1s}
  resources: {memory: $(vars.controllerMemory)}
---
apiVersion: kelson/v1
kind: Service
metadata:
  name: $(vars.name)-scheduler
  lifecycle: {dependsOn: [{kind: Service, name: "$(vars.name)"}]}
spec:
  instances: $(vars.replicas)
  run:
    command: bash
    args: [control.sh, scheduler]
    dns: cluster
    env: {NAME: "$(vars.name)"}
    files:
      - {path: control.sh, source: ./control.sh}
      - {path: credentials.sh, source: ./credentials.sh}
      - {path: ca.pem, secretRef: "$(vars.name)-ca"}
      - {path: kubernetes.lock, source: "./locks/kubernetes-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: kubernetes.lock, path: dist}]
  update: {minHealthyTime: 1s}
  resources: {memory: $(vars.controllerMemory)}
