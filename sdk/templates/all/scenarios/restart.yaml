# Failed tasks and tasks on a lost node are replaced.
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
