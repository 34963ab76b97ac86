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
    files:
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
  health: {http: {port: http, path: /-/healthy}}
  readiness: {http: {port: http, path: /-/ready}}
  stop: {grace: 1m}
  update: {minHealthyTime: 1s}
