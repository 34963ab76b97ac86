# Every imported function of the treaty, at least once.
config: {patience: 1s500ms}
limits: {operations: 64}
steps:
  - agents: {count: 2, gpus: 2}
  - invalid: {kind: Probe, spec: {way: pinned, count: 13}, says: is unlucky}
  - refuse: 1
  - apply: {kind: Probe, name: picky, spec: {way: choosing, ports: [{name: http}]}}
  - wait: 10s
  - expect: {workload: picky, agents: [m2], says: "hello, picky"}
  - query: {verb: facts, arguments: {name: picky}}
  - apply: {kind: Probe, name: gang, spec: {way: together, count: 2}}
  - apply: {kind: Probe, name: pin, spec: {way: pinned}}
  - apply: {kind: Everywhere, name: all, spec: {}}
  - apply: {kind: Many, name: two, spec: {count: 2}}
  - wait: 10s
  - expect: {workload: gang, running: 2}
  - expect: {workload: pin, agents: [m1]}
  - expect: {workload: all, agents: [m1, m2], health: Healthy}
  - say: {task: pin.0, body: [1, 2]}
  - call: {verb: take-sums, answer: {taken: {pin: 3}, left: 0, hasRoom: true}}
  - call: {verb: regret, arguments: {name: picky}, error: rather not}
  - call: {verb: give-up, arguments: {name: Probe/picky}, answer: {tasks: 1}}
  - wait: 1s
  - expect: {workload: picky, running: 0, says: KILLED}
  - query:
      verb: ambient
      answer:
        clocks: [true, true, true]
        today: ["2026-01-01", "2026-01-01", "01 Jan"]
        isSeeded: true
        faults: [a scheduler has no entropy, a scheduler cannot sleep]
        operations: 64
        workloads: [picky, gang, pin, all, two]
  - query: {verb: crash, error: "KeyError: 'nothing' (at scheduler.py:"}
  - apply: {kind: Probe, name: crowd, spec: {way: crowd, count: 102}}
  - apply: {kind: Probe, name: crowd, spec: {way: crowd, count: 101}}
  - remove: crowd
  - remove: picky
