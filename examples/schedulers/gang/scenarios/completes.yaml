# All start together, learn where the others are, and the gang is complete when the last has finished.
steps:
  - agents: {count: 2}
  - apply: {kind: Gang, name: train, spec: {size: 4, ports: [{name: peers}]}}
  - expect: {workload: train, slots: [0, 1, 2, 3], health: Progressing, reason: Running}
  - exit: {task: train.0, code: 0}
  - exit: {task: train.1, code: 0}
  - exit: {task: train.2, code: 0}
  - expect: {workload: train, running: 1, says: 3 of 4 members have finished}
  - failover
  - exit: {task: train.3, code: 0}
  - wait: 1h
  - expect: {workload: train, running: 0, started: 4, health: Healthy, reason: Complete}
  - remove: train
