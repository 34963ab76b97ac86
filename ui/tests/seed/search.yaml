apiVersion: kelson/v1
kind: Service
metadata:
  name: search
  namespace: shop
  labels: {team: storefront, tier: backend}
spec:
  instances: 1
  run: {command: sleep, args: [infinity]}
  resources: {cpus: 2, memory: 24Gi}
