apiVersion: kelson/v1
kind: Job
metadata:
  name: extract
  namespace: data
  labels: {team: data}
spec:
  run: {command: echo, args: ["extract: 48210 rows"]}
---
apiVersion: kelson/v1
kind: Job
metadata:
  name: transform
  namespace: data
  labels: {team: data}
spec:
  after: [{workload: Job/extract}]
  run: {command: echo, args: ["transform: 48210 rows"]}
---
apiVersion: kelson/v1
kind: Job
metadata:
  name: load
  namespace: data
  labels: {team: data}
spec:
  after: [{workload: Job/transform}]
  run: {command: echo, args: ["load: 48210 rows"]}
