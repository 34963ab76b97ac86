# A member that cannot be reached holds a removal up only until its fence has closed.
steps:
  - agents: {count: 2}
  - apply: &db
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2}]
        tasks:
          - {name: server, group: db, run: {command: v1}, unreachable: {tasks: fence}}
  - wait: 15s
  - cut: m2
  - remove: db
  - wait: 20s
  - failover
  - wait: 1m
  - apply: *db
  - expect: {workload: db, started: 3}
