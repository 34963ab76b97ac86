# A version that cuts its machine off gets no further, also once its task counts as lost.
steps:
  - agents: {count: 3}
  - apply: {kind: Everywhere, name: fw, spec: {run: {command: one}, unreachable: {replaceAfter: 30s}}}
  - wait: 10s
  - apply: {kind: Everywhere, name: fw, spec: {run: {command: two}, unreachable: {replaceAfter: 30s}}}
  - cut: m1
  - wait: 10m
  - expect: {workload: fw, slots: [2, 3], started: 4, says: once fw.1 is healthy}
  - lose: m1
  - wait: 20s
  - expect: {workload: fw, started: 6, health: Healthy}
