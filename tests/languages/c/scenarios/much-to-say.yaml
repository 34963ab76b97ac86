# Messages that fill a turn leave room for what is kept.
steps:
  - agents: {count: 1}
  - apply: {kind: Probe, name: a, spec: {how: talker}}
  - wait: 10s
  - expect: {workload: a, running: 1, health: Healthy}
