# A member begins only where all its tasks fit, with volumes or without.
steps:
  - agents: {count: 1}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db}, {name: web}]
        tasks:
          - {name: sidecar, group: db, run: {command: watch}, resources: {cpus: 2}}
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 3}, volumes: [{name: data, size: 1Gi, path: data}]}
          - {name: sidecar, group: web, run: {command: watch}, resources: {cpus: 2}}
          - {name: server, group: web, run: {command: v1}, resources: {cpus: 3}}
  - wait: 15s
  - expect: {workload: db, started: 0}
  - agents: {count: 1, cpus: 5}
  - wait: 25s
  - expect: {workload: db, agents: [m2, m2]}
  - agents: {count: 1, cpus: 5}
  - wait: 15s
  - expect: {workload: db, agents: [m2, m2, m3, m3], health: Healthy}
