apiVersion: kelson/v1
kind: Job
metadata: {name: seed}
spec:
  run: {command: echo, args: [seeded]}
  resources: {cpus: 0.02, memory: 32Mi}
