apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  instances: 1
  run: {command: sleep, args: ["3600"]}
  resources: {cpus: 0.02, memory: 32Mi}
  update: {minHealthyTime: 100ms}
---
apiVersion: kelson/v1
kind: Daemon
metadata: {name: logs}
spec:
  run: {command: sleep, args: ["3600"]}
  resources: {cpus: 0.02, memory: 32Mi}
---
apiVersion: kelson/v1
kind: Job
metadata: {name: import}
spec:
  run: {command: sleep, args: ["3600"]}
  resources: {cpus: 0.02, memory: 32Mi}
---
apiVersion: kelson/v1
kind: Stateful
metadata: {name: db}
spec:
  groups: [{name: db}]
  tasks:
    - name: server
      group: db
      run: {command: sleep, args: ["3600"]}
      resources: {cpus: 0.02, memory: 32Mi}
      volumes: [{name: data, size: 1Mi, path: data}]
