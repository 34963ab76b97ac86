# One failure ends all; the gang is tried again after growing pauses, as often as `retries` says.
steps:
  - agents: {count: 2}
  - apply: {kind: Gang, name: train, spec: {size: 2, retries: 2, backoff: {initial: 10s, factor: 2}}}
  - exit: {task: train.1, code: 1}
  - wait: 9s
  - expect: {workload: train, running: 0, reason: Restarting}
  - wait: 2s
  - expect: {workload: train, running: 2, started: 4}
  - sick: train.0
  - wait: 19s
  - expect: {workload: train, running: 0}
  - wait: 2s
  - exit: {task: train.0, code: 137}
  - wait: 1h
  - expect: {workload: train, running: 0, started: 6, health: Degraded, reason: Failed, says: rank 0 failed}
  # Any change gives it another chance.
  - apply: {kind: Gang, name: train, spec: {size: 2, retries: 3}}
  - wait: 1s
  - expect: {workload: train, running: 2, started: 8}
