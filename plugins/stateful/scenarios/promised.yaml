# Room for a server that has not started yet is not promised to a second member.
steps:
  - agents: {count: 2}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 3}]
        tasks:
          - {name: format, group: db, goal: once, run: {command: format}, volumes: &data [{name: data, size: 1Gi, path: data}]}
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 3}, volumes: *data}
        plans:
          - {name: deploy, phases: [{name: format, group: db, tasks: [format]}, {name: serve, group: db, tasks: [server]}]}
  - exit: {task: db.0}
  - exit: {task: db.1}
  - wait: 20s
  - expect: {workload: db, started: 2}
  - agents: {count: 1}
  - wait: 1m
  - exit: {task: db.2}
  - wait: 20s
  - expect: {workload: db, agents: [m1, m2, m3], health: Healthy}
