apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  run: {command: web}
  resources:
    cpus: 0.0005
    memory: 256
    disk: 10m
  stop: {grace: 10}
  update: {minHealthyTime: 5 seconds, progressDeadline: "600"}
