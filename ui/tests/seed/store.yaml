apiVersion: kelson/v1
kind: Stateful
metadata:
  name: store
  namespace: data
  labels: {team: data}
spec:
  groups: [{name: shard, count: 2}]
  minHealthyTime: 100ms
  tasks:
    - name: format
      group: shard
      goal: once
      run: {command: touch, args: [data/formatted]}
      volumes: [{name: data, size: 20Gi, path: data}]
    - name: server
      group: shard
      run: {command: sleep, args: [infinity]}
      resources: {cpus: 1, memory: 4Gi}
      volumes: [{name: data, size: 20Gi, path: data}]
    - {name: dump, group: shard, goal: finish, run: {command: echo, args: [dumped]}}
  plans:
    - name: backup
      phases: [{name: dump, group: shard, tasks: [dump], strategy: parallel}]
