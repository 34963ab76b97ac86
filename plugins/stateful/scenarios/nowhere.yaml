# A follower whose machine is gone is not promoted, so the one copy that lives stays the primary.
steps:
  - agents: {count: 2}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 2, primary: {staleAfter: 1h}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}], unreachable: {tasks: fence}}
  - wait: 20s
  - drain: m2
  - wait: 11m
  - lose: m2
  - wait: 1m
  - cut: m1
  - wait: 30s
  - mend: m1
  - wait: 1m
  - expect: {workload: db, slots: [0], says: 1 of 2 members are ready}
