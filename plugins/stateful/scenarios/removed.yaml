# Members of a removed Stateful end in order. Where it comes back meanwhile, none runs twice.
steps:
  - agents: {count: 2}
  - apply: &db
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {}}, {name: proxy}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}]}
          - {name: proxy, group: proxy, run: {command: proxy}, placement: {constraints: [{attribute: edge, is: west}]}}
  - wait: 20s
  - agents: {count: 2, attributes: {edge: west}}
  - call: {verb: promote, arguments: {name: db, member: db-1}}
  - wait: 20s
  - expect: {workload: db, agents: [m1, m2, m3], started: 5, says: db-1 is the primary}
  - cut: m3
  - remove: db
  - failover
  - wait: 10s
  - apply: *db
  - wait: 10s
  - expect: {workload: db, agents: [m1, m2, m3], started: 5, reason: Unreachable}
  # The primary outlasts its follower, though that has the lower number.
  - cut: m1
  - remove: db
  - mend: m3
  - wait: 10s
  - apply: *db
  - mend: m1
  - wait: 20s
  - expect: {workload: db, started: 7, health: Healthy, says: db-1 is the primary}
