# Without a fence only a person's word makes room for another primary; here a gate wants one more.
steps:
  - agents: {count: 2}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}]}
          - {name: promote, group: db, goal: finish, run: {command: promote}, volumes: [{name: data, size: 1Gi, path: data}]}
        plans:
          - {name: recover, phases: [{name: fail-over, group: db, promote: true, gate: before, tasks: [promote, server]}]}
  - wait: 20s
  - cut: m1
  - wait: 1h
  - expect: {workload: db, started: 2, reason: Unreachable}
  - lose: m1
  - wait: 1m
  - expect: {workload: db, started: 2, reason: NoPrimary}
  - call: {verb: continue, arguments: {name: db, plan: recover}}
  - wait: 1m
  - expect: {workload: db, slots: [1], started: 3}
  - exit: {task: db.1}
  - wait: 10s
  - expect: {workload: db, slots: [1], started: 4, reason: MachineGone, says: 1 of 2}
  - query: {verb: members, arguments: {name: db}}
