# A promotion starts the server anew, so it passes over a follower whose machine is drained.
steps:
  - agents: {count: 3}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db, count: 3, primary: {}}]
        tasks:
          - {name: server, group: db, run: {command: v1}, ports: [{name: sql}], readiness: {tcp: {port: sql}}, volumes: [{name: data, size: 1Gi, path: data}]}
  - wait: 20s
  - drain: m2
  - lose: m1
  - wait: 20s
  - expect: {workload: db, slots: [2], says: 1 of 3 members are ready}
