# One exporter per server. It is a separate workload, so that no server waits for its compilation.
apiVersion: kelson/v1
kind: Service
metadata: {name: "$(vars.name)-metrics"}
spec:
  instances: $(vars.replicas)
  run:
    command: sh
    args: [metrics.sh]
    dns: cluster
    sandbox: isolated
    env:
      NAME: "$(vars.name)"
      TLS: "$(vars.tls)"
      REDIS_PASSWORD: {secretRef: "$(vars.name)-internal"}
    certificate: {path: "$(vars.tls)"}
    files:
      - {path: metrics.sh, source: ./metrics.sh}
      - {path: exporter.lock, source: ./locks/exporter.lock}
    dependencies: [{client: conda, lockfile: exporter.lock, path: exporter}]
  resources: {cpus: 0.05, memory: 64Mi}
  ports: [{name: metrics, servicePort: 9121}]
  health: {http: {port: metrics, path: /health}}
  update: {minHealthyTime: 100ms, onFailure: pause, progressDeadline: 30m}
