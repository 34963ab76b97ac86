# Extra tasks wait for free room, though their priority would let them take that of others.
steps:
  - agents: {count: 1, cpus: 4}
  - apply:
      kind: NightShift
      name: humble
      spec: {day: 2, night: 2, priority: -1, resources: {cpus: 1}}
  - apply: {kind: NightShift, name: render, spec: {day: 1, night: 4, resources: {cpus: 1}}}
  - wait: 10m
  - expect: {workload: humble, running: 2, started: 2}
  - expect: {workload: render, running: 2, health: Healthy, says: 2 waiting}
  - agents: {count: 1, cpus: 4}
  - wait: 10s
  - expect: {workload: render, running: 4, health: Healthy}
