# Lower priorities give way to all tasks of a member of a high one, where no machine has room.
steps:
  - agents: {count: 1}
  - apply: {kind: Stateful, name: spare, spec: {groups: [{name: node, count: 2}], tasks: [{name: work, group: node, run: {command: work}, resources: {cpus: 2}, priority: -1}]}}
  - wait: 15s
  - agents: {count: 1}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2}]
        tasks:
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 2}, priority: 1, volumes: [{name: data, size: 1Gi, path: data}]}
          - {name: sidecar, group: db, run: {command: watch}, resources: {cpus: 1}, priority: 1}
  - wait: 15s
  - expect: {workload: db, agents: [m2, m2]}
  - wait: 90s
  - expect: {workload: db, started: 4, health: Healthy}
