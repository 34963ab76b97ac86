# Extra tasks give their room to a task of the day, and no more of it than that needs.
steps:
  - agents: {count: 1, cpus: 4}
  - apply: {kind: NightShift, name: render, spec: {day: 1, night: 5, resources: {cpus: 1}}}
  # An extra task takes its room during the pause.
  - exit: {task: render.0, code: 1}
  - wait: 30s
  - expect: {workload: render, slots: [0, 1, 2, 3], started: 6, health: Healthy}
  - apply: {kind: NightShift, name: index, spec: {day: 1, night: 1, resources: {cpus: 1}}}
  - wait: 30s
  - expect: {workload: index, running: 1}
  - expect: {workload: render, slots: [0, 1, 2], started: 6, health: Healthy}
