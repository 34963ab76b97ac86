apiVersion: kelson/v1
kind: Service
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  instances: $(vars.replicas)
  run:
    command: sh
    args: [prometheus.sh]
    env:
      MEMBERS: "$(vars.members)"
      PORT_NAME: "$(vars.portName)"
      INTERVAL: "$(vars.interval)"
      RETENTION: "$(vars.retention)"
      RETENTION_SIZE: "$(vars.retentionSize)"
      PASSWORD_HASH: {secretRef: "$(vars.name)-password-hash"}
    files:
      - {path: probe.sh, source: ./probe.sh}
      - {path: password, secretRef: "$(vars.name)-password"}
      - {path: prometheus.sh, source: ./prometheus.sh}
      - {path: ca.pem, content: "$(vars.ca)\n"}
      - {path: token, secretRef: "$(vars.name)-token"}
      - {path: rules.yml, content: "$(vars.rules)\n"}
      - {path: extra.yml, content: "$(vars.config)\n"}
      - {path: prometheus.lock, source: "./locks/prometheus-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: prometheus.lock, path: dist}]
  resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
  ports: [{name: http, servicePort: 9090}]
  volumes: [{name: data, size: $(vars.disk), path: data}]
  health: {command: {command: sh, args: [probe.sh, /-/healthy]}, timeout: 5s}
  readiness: {command: {command: sh, args: [probe.sh, /-/ready]}, timeout: 5s}
  stop: {grace: 1m}
  # The first start on a node compiles the server.
  update: {minHealthyTime: 1s, progressDeadline: 30m}
