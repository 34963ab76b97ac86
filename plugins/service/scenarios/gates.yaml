# A gate lets one version pass and gives the next one up; the same action is run by hand.
steps:
  - agents: {count: 2}
  - apply:
      kind: Service
      name: web
      spec: {instances: 3, run: {command: one}, ports: [{name: http}]}
  - wait: 10s
  - apply:
      kind: Service
      name: web
      spec:
        instances: 3
        run: {command: two}
        ports: [{name: http}]
        actions: [{name: smoke, run: {command: kelson, args: [probe, "${TARGETS_HTTP}"]}}]
        update: {steps: [{share: 1, gates: [smoke]}]}
  - wait: 1m
  - expect: {workload: web, slots: [0, 1, 2, 900000], reason: Gated}
  - failover
  - exit: {task: web.900000, code: 0}
  - wait: 30s
  - expect: {workload: web, running: 3, started: 7, health: Healthy}
  - apply:
      kind: Service
      name: web
      spec:
        instances: 3
        run: {command: three}
        ports: [{name: http}]
        actions: [{name: smoke, run: {command: kelson, args: [probe, "${TARGETS_HTTP}"]}}]
        update: {steps: [{share: 1, gates: [smoke]}]}
  - wait: 1m
  - expect: {workload: web, running: 4, reason: Gated}
  - exit: {task: web.900000, code: 1}
  - wait: 10s
  - expect: {workload: web, running: 3, started: 10, reason: RolledBack, says: failed its gate smoke}
  - call: {verb: run, arguments: {name: web, action: smoke}}
  - wait: 10s
  - expect: {workload: web, slots: [0, 1, 2, 910000]}
  - wait: 11m
  - expect: {workload: web, running: 3, started: 11}
