# `maxPer` allows two members on a machine that has room for the server of one.
steps:
  - agents: {count: 1}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2}]
        tasks:
          - {name: format, group: db, goal: once, run: {command: format}, volumes: &data [{name: data, size: 1Gi, path: data}]}
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 3}, volumes: *data, placement: {constraints: [{attribute: machine, maxPer: 2}]}}
        plans:
          - {name: deploy, phases: [{name: format, group: db, tasks: [format]}, {name: serve, group: db, tasks: [server]}]}
  - exit: {task: db.0}
  - wait: 15s
  - expect: {workload: db, started: 1}
  - agents: {count: 1}
  - exit: {task: db.1}
  - wait: 15s
  - expect: {workload: db, agents: [m1, m2], health: Healthy}
