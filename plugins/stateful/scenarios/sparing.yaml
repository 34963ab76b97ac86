# Once a machine was tried in vain, nobody gives way on the next for a member that may fit on none.
steps:
  - agents: {count: 1}
  - apply: {kind: Stateful, name: spare, spec: {groups: [{name: node}], tasks: [{name: work, group: node, run: {command: work}, resources: {cpus: 3}, priority: -1}]}}
  - agents: {count: 1}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db}]
        tasks:
          - {name: format, group: db, goal: once, run: {command: format}, resources: {memory: 16Gi}, volumes: &data [{name: data, size: 1Gi, path: data}]}
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 3}, volumes: *data}
  - wait: 15s
  - drain: m2
  - wait: 30s
  - expect: {workload: spare, agents: [m1], started: 1}
