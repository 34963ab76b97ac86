# A canary moves under its gate, which then says nothing; and a step that needs no task says so.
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
        update: {steps: [{share: 1, gates: [smoke]}, {share: 1}, {share: 1}]}
  - wait: 1m
  - expect: {workload: web, started: 4, reason: Gated}
  - drain: m1
  - wait: 1m
  - expect: {workload: web, started: 6, reason: Gated}
  - exit: {task: web.900000, code: 0}
  - wait: 10s
  - call: {verb: promote, arguments: {name: web}}
  - wait: 10s
  - expect: {workload: web, reason: Canary, says: step 3 of 3}
