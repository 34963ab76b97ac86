apiVersion: kelson/v1
kind: Service
metadata:
  name: checkout
  namespace: shop
  labels: {team: payments, tier: backend}
spec:
  instances: 4
  run:
    command: example-http
    args: [--text, "checkout 2.3.1"]
  resources: {cpus: 0.5, memory: 512Mi}
  ports: [{name: http}]
  health: {http: {port: http, path: /health}, interval: 2s, timeout: 2s, failures: 10}
  update:
    minHealthyTime: 200ms
    steps: [{share: 1}, {share: 50%}]
