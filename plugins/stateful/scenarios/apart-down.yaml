# A member that is down keeps its place under `unique`. Those of another group take none.
steps:
  - agents: {count: 1}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db}, {name: log}]
        tasks: &tasks
          - {name: server, group: db, run: {command: db}, volumes: [{name: data, size: 1Gi, path: data}], placement: &apart {constraints: [{attribute: machine, unique: true}]}}
          - {name: server, group: log, run: {command: log}, volumes: [{name: log, size: 1Gi, path: log}], placement: *apart}
  - wait: 20s
  - call: {verb: suspend, arguments: {name: db, member: db-0}}
  - apply: {kind: Stateful, name: db, spec: {groups: [{name: db, count: 2}, {name: log}], tasks: *tasks}}
  - wait: 1m
  - expect: {workload: db, slots: [100], says: where its constraints hold}
  - agents: {count: 1}
  - wait: 20s
  - expect: {workload: db, slots: [1, 100], agents: [m2, m1]}
