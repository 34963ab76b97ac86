# A follower that the primary has long worked without is not promoted.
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
  - call: {verb: suspend, arguments: {name: db, member: db-1}}
  - wait: 2m
  - cut: m1
  - call: {verb: resume, arguments: {name: db, member: db-1}}
  - wait: 1h
  - expect: {workload: db, slots: [0], started: 2, says: no follower of db is in sync}
  - mend: m1
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-0 is the primary}
  # Time in which the primary does not work either does not count.
  - call: {verb: suspend, arguments: {name: db, member: db-1}}
  - wait: 20s
  - cut: m1
  - wait: 1h
  - call: {verb: resume, arguments: {name: db, member: db-1}}
  - mend: m1
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-1 is the primary}
