apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop, labels: {tier: front}}
spec:
  run:
    command: sh
    args: [start.sh]
    env:
      EDITION: first
      PASSWORD: {secretRef: password}
    files:
      - path: start.sh
        content: |
          echo "$EDITION $PASSWORD" | tee -a data/starts
          exec sleep 3600
  ports: [{name: http}]
  volumes: [{name: data, size: 1Mi, path: data}]
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
  update: {minHealthyTime: 100ms}
---
apiVersion: kelson/v1
kind: Daemon
metadata: {name: logs}
spec:
  run: {command: sleep, args: ["3600"]}
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
  update: {minHealthyTime: 100ms}
---
apiVersion: kelson/v1
kind: Job
metadata: {name: import}
spec:
  run: {command: echo, args: [imported]}
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
---
apiVersion: kelson/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "30 2 1 1 *"
  run: {command: echo, args: [report]}
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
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
      unreachable: {replaceAfter: never}
      volumes: [{name: data, size: 1Mi, path: data}]
---
apiVersion: kelson/v1
kind: Witness
metadata: {name: witness}
spec:
  run: {command: sleep, args: ["3600"]}
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
