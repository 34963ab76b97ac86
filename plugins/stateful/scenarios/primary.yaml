# A follower is promoted once the primary has ended or is fenced, and never before.
steps:
  - agents: {count: 2}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-0 is the primary}
  # One that fails is started again where it is, on the same port, so its follower keeps running.
  - exit: {task: db.0, code: 1}
  - wait: 20s
  - expect: {workload: db, started: 3, says: db-0 is the primary}
  - cut: m1
  - wait: 26s
  - expect: {workload: db, started: 3, reason: Unreachable}
  - failover
  - wait: 2s
  - expect: {workload: db, started: 4}
  - wait: 10s
  - call: {verb: promote, arguments: {name: db, member: db-0}, error: not known to have all data}
  - mend: m1
  - wait: 20s
  - expect: {workload: db, started: 5, health: Healthy, says: db-1 is the primary}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 1, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - expect: {workload: db, running: 2, reason: ChangeRefused, says: db-1 is the primary}
  - call: {verb: promote, arguments: {name: db, member: db-0}}
  - wait: 20s
  - expect: {workload: db, slots: [0], health: Healthy, says: db-0 is the primary}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 20s
  # An update comes to the primary last.
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v2}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - expect: {workload: db, says: task server of db-1 is in progress}
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-0 is the primary}
  # A drain switches over when it begins.
  - drain: m1
  - wait: 11m
  - expect: {workload: db, slots: [1]}
  - resume: m1
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-1 is the primary}
  # A Stateful that is deleted and restored keeps its primary.
  - remove: db
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 1m
  - expect: {workload: db, running: 2, health: Healthy, says: db-1 is the primary}
  # If it returns without that member, a user has to choose.
  - remove: db
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 1, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 1m
  - expect: {workload: db, running: 0, reason: NoPrimary}
  - call: {verb: promote, arguments: {name: db, member: db-0, force: true}}
  - wait: 20s
  - expect: {workload: db, running: 1, health: Healthy, says: db-0 is the primary}
