# Calls each function that the treaty imports at least once; scheduler_test.go sees to that.
config: {greeting: hi}
limits: {operations: 16}
steps:
  - agents: {count: 2, gpus: 2}
  - invalid: {kind: Probe, spec: {count: 7}, says: seven is unlucky}
  - refuse: 1
  - apply: {kind: Probe, name: one, spec: {ports: [{name: http}]}}
  - wait: 1m
  - expect: {workload: one, running: 2, health: Healthy}
  - apply: {kind: Each, name: all, spec: {}}
  - wait: 10s
  - expect: {workload: all, agents: [m1, m2], health: Healthy}
  - say: {task: one.1, body: ping}
  - query:
      verb: look
      arguments: {name: one}
      answer: {count: 2, machine: m1, gpus: 2000, devices: [1000, 1000], ids: ["0", "1"], port: http, volumes: 0, suitable: 2}
  - query:
      verb: survey
      answer:
        config: {greeting: hi, pause: 90s}
        heard: [ping]
        workloads: 2
        operations: 16
        clocks: true true true true
        hasRoom: true
  - call: {verb: kill, arguments: {name: one}, answer: true}
  - wait: 1s
  - expect: {workload: one, running: 2, started: 3}
  - call: {verb: ring, arguments: {name: Probe/one}, answer: true}
  - wait: 1h
  - call: {verb: good, arguments: {name: one}, answer: true}
  - apply: {kind: Probe, name: one, spec: {count: 1}}
  - call: {verb: quarantine, arguments: {name: one}, answer: true}
  - call: {verb: dance, arguments: {name: one}, error: there is no verb 'dance'}
  - remove: one
