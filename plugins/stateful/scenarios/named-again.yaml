# What has run once does not run again when a revert brings it back.
steps:
  - agents: {count: 1}
  - apply: &seeded
      kind: Stateful
      name: ring
      spec:
        groups: [{name: node, count: 1}]
        tasks:
          - {name: seed, group: node, goal: once, run: {command: seed}}
          - {name: server, group: node, run: {command: v1}, volumes: [{name: data, size: 1Gi, path: data}]}
        plans:
          - {name: deploy, phases: [{name: all, group: node, tasks: [seed, server]}]}
          - {name: update, phases: [{name: roll, group: node, tasks: [seed, server]}]}
  - exit: {task: ring.0}
  - wait: 10s
  - apply:
      kind: Stateful
      name: ring
      spec:
        groups: [{name: node, count: 1}]
        tasks:
          - {name: server, group: node, run: {command: v1}, volumes: [{name: data, size: 1Gi, path: data}]}
  - wait: 10s
  - apply: *seeded
  - wait: 10s
  - expect: {workload: ring, started: 2, health: Healthy}
