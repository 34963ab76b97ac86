# Tasks that end or are to, and how much is kept of the past.
config: {greeting: suite}
steps:
  - agents: {}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [6], [0], [0]]
        - - each: [6, outcome.launch: [[0], [1], [1], [0], [0], [0]]]
          - outcome.demand: [[], [], [], [], [], [], []]
        - outcome.kill: [[0, 0, 0, 0, 0], [1, 2, 3, 4, 5], [0, 1, 2, 3, 0]]
  - query:
      verb: read
      arguments:
        - limit: [ended-tasks, 0]
        - pick: [tables.tasks: [0], id, task-state]
      answer: [4, [[2, 3, 4, 5, 6], [6, 6, 6, 6, 2]]]
  - preempt: m1
  - wait: 2s
  - query:
      verb: read
      arguments:
        - tables.task-deadlines: [0]
      answer: [[0, 0, 0, 0, 11300]]
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "1"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "2"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "3"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "4"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "5"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "6"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "7"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "8"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "9"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "10"}}}
  - apply: {kind: Probe, name: b, spec: {resources: {cpus: "11"}}}
  - query:
      verb: read
      arguments:
        - limit: [generations, 0]
        - at: [tables.workloads: [0], generation]
        - tables.workload-spec: [3, 1]
        - at: [parse: [tables.workload-spec: [3, 2]], resources, cpus]
      answer: [10, [1, 11], null, "2"]
