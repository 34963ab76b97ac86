# A gate that has failed by itself has spoken, though the canary moves afterwards.
steps:
  - agents: {count: 2}
  - apply: {kind: Service, name: web, spec: {instances: 2, run: {command: one}}}
  - wait: 10s
  - apply:
      kind: Service
      name: web
      spec:
        instances: 2
        run: {command: two}
        actions: [{name: smoke, run: {command: smoke}}]
        update: {onFailure: pause, steps: [{share: 1, gates: [smoke]}]}
  - wait: 1m
  - exit: {task: web.900000, code: 1}
  - expect: {workload: web, started: 4, reason: GateFailed}
  - drain: m1
  - wait: 1m
  - expect: {workload: web, slots: [0, 1], started: 5, reason: GateFailed}
