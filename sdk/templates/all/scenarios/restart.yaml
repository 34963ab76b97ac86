# A task that fails is started again, and so are those of a machine that is lost.
steps:
  - agents: {count: 2}
  - apply: {kind: MyKind, name: first, spec: {count: 2}}
  - wait: 10s
  - expect: {workload: first, agents: [m1, m2], health: Healthy}
  - exit: {task: first.0, code: 1}
  - wait: 10s
  - expect: {workload: first, running: 2, started: 3}
  - lose: m2
  - wait: 10s
  - expect: {workload: first, agents: [m1, m1], health: Healthy}
