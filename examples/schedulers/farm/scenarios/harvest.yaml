# The master asks for more, is replaced with all its workers, and finishes.
steps:
  - agents: {count: 2}
  - apply: {kind: Farm, name: render, spec: {workers: 2, maxWorkers: 4, ports: [{name: rpc}]}}
  - expect: {workload: render, slots: [0, 1, 2], health: Healthy}
  - say: {task: render.1, body: {workers: 0}}
  - expect: {workload: render, running: 3}
  - say: {task: render.0, body: {workers: 9}}
  - expect: {workload: render, says: 4 of 4 workers}
  - exit: {task: render.3, code: 1}
  - wait: 5s
  - expect: {workload: render, running: 5, started: 6}
  - exit: {task: render.0, code: 1}
  - wait: 5s
  - expect: {workload: render, running: 3, started: 9}
  - exit: {task: render.0}
  - wait: 1h
  - expect: {workload: render, running: 0, reason: Complete}
