apiVersion: kelson/v1
kind: Daemon
metadata:
  name: log-shipper
  namespace: infra
  labels: {team: platform}
spec:
  run: {command: sleep, args: [infinity]}
  resources: {cpus: 0.2, memory: 256Mi}
  update: {minHealthyTime: 200ms}
