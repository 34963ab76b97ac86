config: {greeting: hi}
limits: {operations: 16}
steps:
  - query: {verb: check, answer: true}
  - agents: {count: 2}
  - agents: {count: 1, gpus: 2}
  - invalid: {kind: Probe, spec: {count: 13}, says: 13 is unlucky}
  - invalid: {kind: Probe, spec: {backoff: {initial: 1h}}, says: must not be shorter than initial}

  # Slots, a refusal, and all that is read of a workload.
  - refuse: 1
  - apply:
      kind: Probe
      name: one
      spec:
        backoff: {initial: 20s}
        ports: [{name: web}]
        volumes: [{name: data, size: 1Gi, path: data}]
  - wait: 2m
  - expect: {workload: one, running: 1, health: Healthy}
  - say: {task: one.0, body: {done: 7}}
  - call: {verb: judge, arguments: {name: one}, error: say whether it is good}
  - call: {verb: judge, arguments: {name: probe/one, good: true}}
  - exit: {task: one.0, code: 3}
  - wait: 1s
  - query: {verb: look, arguments: {name: one}}
  - query: {verb: other, arguments: {name: one}, error: there is no verb 'other'}
  - query: {verb: look, arguments: {name: two}, error: "'two' in this namespace"}

  # Config with its defaults, wall time, and the seat's own state.
  - call: {verb: ring, arguments: {name: one}, answer: {greeting: hi, pause: 90s}}
  - wait: 2m
  - call: {verb: mark, arguments: here, answer: here}
  - call: {verb: mark, arguments: here}
  - call: {verb: judge, arguments: {name: one, good: false}}
  - remove: one

  # Starts by hand.
  - apply: {kind: Probe, name: choosy, spec: {how: choosy}}
  - expect: {workload: choosy, agents: [m3]}
  - apply: {kind: Probe, name: gang, spec: {how: gang, count: 4, resources: {cpus: 3}}}
  - expect: {workload: gang, running: 0, says: 4 wait}
  - agents: {count: 1}
  - expect: {workload: gang, running: 4}
  - apply: {kind: Probe, name: crowd, spec: {how: gang, count: 9}}
  - expect: {workload: crowd, running: 0, reason: NotScheduled}
  - remove: crowd
  - apply: {kind: Everywhere, name: all, spec: {}}
  - expect: {workload: all, running: 4}
  - query: {verb: survey, answer: "16 operations; choosy; gang; all; 2000 of gpus in 2"}

  # So much demand that it is changed row by row.
  - remove: all
  - agents: {count: 100}
  - apply: {kind: Everywhere, name: vast, spec: {resources: {cpus: 64}}}
  - apply: {kind: Probe, name: late, spec: {}}
  - expect: {workload: late, running: 1}
