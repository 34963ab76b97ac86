apiVersion: kelson/v1
kind: Service
metadata:
  name: cache
  namespace: shop
  labels: {team: storefront, tier: cache}
  lifecycle: {drift: report}
spec:
  instances: 1
  run: {command: sleep, args: [infinity]}
  resources: {cpus: 0.25, memory: 2Gi}
  update: {minHealthyTime: 200ms}
