apiVersion: kelson/v1
kind: Stateful
metadata: {name: redis}
spec:
  groups:
    - {name: redis, count: 2, primary: {failOverAfter: 10s}}
  minHealthyTime: 1s
  tasks:
    - name: server
      group: redis
      run:
        command: sh
        args: [redis.sh, serve]
        files:
          - {path: redis.sh, source: kelson/redis.sh}
          - {path: redis.conf, source: kelson/redis.conf, template: true}
      resources: {cpus: 0.25, memory: 256Mi}
      ports: [{name: redis}]
      volumes: [{name: data, size: 1Gi, path: data}]
      readiness: {command: {command: sh, args: [redis.sh, ready]}, interval: 2s}
      placement: {constraints: [{attribute: machine, unique: true}]}
      # A primary that is cut off ends by itself, so that the replica can take over.
      unreachable: {tasks: fence}
      stop: {grace: 5s}
    - name: dump
      group: redis
      goal: finish
      run:
        command: sh
        args: [redis.sh, dump]
        files: [{path: redis.sh, source: kelson/redis.sh}]
  plans:
    - name: recover
      phases:
        - {name: promote, group: redis, promote: true, tasks: [server]}
        - {name: copy, group: redis, tasks: [server]}
    - name: backup
      parameters: [{name: FILE}]
      phases:
        - {name: dump, group: redis, role: primary, tasks: [dump]}
