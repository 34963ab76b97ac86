apiVersion: kelson/v1
kind: Stateful
metadata: {name: postgres}
spec:
  groups:
    - {name: postgres, count: 2, primary: {failOverAfter: 10s}}
  minHealthyTime: 1s
  tasks:
    - name: init
      group: postgres
      goal: once
      run:
        command: sh
        args: [postgres.sh, init]
        files: [{path: postgres.sh, source: kelson/postgres.sh}]
      resources: {cpus: 0.25, memory: 512Mi}
      volumes: [{name: data, size: 1Gi, path: data}]
    - name: server
      group: postgres
      run:
        command: sh
        args: [postgres.sh, serve]
        files:
          - {path: postgres.sh, source: kelson/postgres.sh}
          - {path: postgresql.conf, source: kelson/postgresql.conf, template: true}
          - {path: pg_hba.conf, source: kelson/pg_hba.conf}
      resources: {cpus: 0.25, memory: 512Mi}
      ports: [{name: sql}]
      volumes: [{name: data, size: 1Gi, path: data}]
      readiness: {command: {command: sh, args: [postgres.sh, ready]}, interval: 2s, timeout: 5s}
      placement: {constraints: [{attribute: machine, unique: true}]}
      # A primary that is cut off ends by itself, so that the standby can take over.
      unreachable: {tasks: fence}
      stop: {signal: SIGINT, grace: 5s}
    - name: dump
      group: postgres
      goal: finish
      run:
        command: sh
        args: [postgres.sh, dump]
        files: [{path: postgres.sh, source: kelson/postgres.sh}]
    - name: load
      group: postgres
      goal: finish
      run:
        command: sh
        args: [postgres.sh, load]
        files: [{path: postgres.sh, source: kelson/postgres.sh}]
  plans:
    - name: deploy
      phases:
        - {name: primary, group: postgres, role: primary, tasks: [init, server]}
        - {name: standby, group: postgres, role: follower, tasks: [server]}
    - name: update
      phases:
        - {name: roll, group: postgres, tasks: [server]}
    - name: recover
      phases:
        - {name: promote, group: postgres, promote: true, tasks: [server]}
        # Only where the volumes of both members were given up.
        - {name: empty, group: postgres, role: primary, tasks: [init, server]}
        - {name: copy, group: postgres, role: follower, tasks: [server]}
    - name: backup
      parameters: [{name: FILE}, {name: DATABASE, default: postgres}]
      phases:
        - {name: dump, group: postgres, role: primary, tasks: [dump]}
    - name: restore
      parameters: [{name: FILE}, {name: DATABASE, default: postgres}]
      phases:
        - {name: load, group: postgres, role: primary, tasks: [load]}
