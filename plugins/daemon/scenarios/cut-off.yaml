# A version that cuts its machine off gets no further, also once its task counts as lost.
steps:
  - agents: {count: 3}
  - apply: {kind: Daemon, name: logs, spec: {run: {command: one}, unreachable: {replaceAfter: 30s}}}
  - wait: 10s
  - apply: {kind: Daemon, name: logs, spec: {run: {command: firewall}, unreachable: {replaceAfter: 30s}}}
  - cut: m1
  - wait: 10m
  - expect: {workload: logs, slots: [2, 3], started: 4, says: once logs.1 is healthy}
  - lose: m1
  - wait: 20s
  - expect: {workload: logs, started: 6, health: Healthy}
