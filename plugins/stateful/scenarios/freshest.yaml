# Of the followers that are in sync, the one is promoted that was ready last.
steps:
  - agents: {count: 3}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 3, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 20s
  - call: {verb: suspend, arguments: {name: db, member: db-1}}
  - wait: 20s
  - call: {verb: suspend, arguments: {name: db, member: db-2}}
  - cut: m1
  - call: {verb: resume, arguments: {name: db, member: db-1}}
  - call: {verb: resume, arguments: {name: db, member: db-2}}
  - wait: 1m
  - mend: m1
  - wait: 20s
  - expect: {workload: db, health: Healthy, says: db-2 is the primary}
