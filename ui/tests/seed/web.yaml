apiVersion: kelson/v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels: {team: storefront, tier: frontend}
spec:
  instances: 4
  run:
    command: example-http
    args: [--text, "web 5.12.0"]
  resources: {cpus: 0.5, memory: 1Gi}
  ports: [{name: http}]
  health: {http: {port: http, path: /health}, interval: 2s, timeout: 2s, failures: 10}
  update: {minHealthyTime: 200ms}
