# A follower that has not caught up is not promoted, however long the primary is away.
steps:
  - agents: {count: 2}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - slow: 30s
  - wait: 10s
  - cut: m1
  - exit: {task: db.1, code: 1}
  - slow: 0s
  - wait: 1h
  - expect: {workload: db, slots: [0], started: 2, health: Degraded}
  - call: {verb: promote, arguments: {name: db, member: db-1, force: true}}
  - wait: 10s
  - expect: {workload: db, slots: [0, 1], started: 3}
