apiVersion: kelson/v1
kind: Service
metadata:
  name: api
  namespace: shop
  labels: {team: storefront, tier: backend}
spec:
  instances: 3
  run:
    command: example-http
    args: [--text, "api 3.8.2"]
  resources: {cpus: 1, memory: 2Gi}
  ports: [{name: http}]
  health: {http: {port: http, path: /health}, interval: 2s, timeout: 2s, failures: 10}
  update: {minHealthyTime: 200ms}
