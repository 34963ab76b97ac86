# Members keep apart by where their data are, also before their servers run.
steps:
  - agents: {count: 2, attributes: {rack: a}}
  - agents: {count: 1, attributes: {rack: b}}
  - apply:
      kind: Stateful
      name: log
      spec:
        groups: [{name: log, count: 2}]
        tasks:
          - {name: format, group: log, goal: once, run: {command: format}, volumes: &data [{name: data, size: 1Gi, path: data}]}
          - {name: server, group: log, run: {command: v1}, volumes: *data, placement: {constraints: [{attribute: rack, unique: true}]}}
        plans:
          - {name: deploy, phases: [{name: format, group: log, tasks: [format]}, {name: serve, group: log, tasks: [server]}]}
  - exit: {task: log.0}
  - exit: {task: log.1}
  - wait: 20s
  - expect: {workload: log, agents: [m1, m3], health: Healthy}
