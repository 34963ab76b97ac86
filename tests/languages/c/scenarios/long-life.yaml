# Nothing leaks: four workloads are tended 600 times each, where 200 bytes each time would show.
limits: {memory: 1Mi}
steps:
  - agents: {count: 2}
  - apply: {kind: Restless, name: a, spec: {resources: {cpus: 64}}}
  - apply: {kind: Restless, name: b, spec: {resources: {cpus: 64}}}
  - apply: {kind: Restless, name: c, spec: {resources: {cpus: 64}}}
  - apply: {kind: Restless, name: d, spec: {resources: {cpus: 64}}}
  - wait: 10m
