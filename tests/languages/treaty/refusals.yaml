# Each operation is refused, and a launch for each reason.
config: {greeting: suite}
steps:
  - agents: {}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - - outcome.kill: [[1], [9007199254740991], [0]]
          - outcome.forget: [[2], [92]]
          - outcome.set-status: [3, 93, 1, 0, 0, "", ""]
          - outcome.set-good-generation: [4, 1, 9]
          - outcome.quarantine: [5, 1, 9, why]
          - outcome.send: [6, 96, "1"]
          - outcome.note: [97, text]
          - state.set: [1, with-its-group, ""]
        - - pick: [tables.refusals: [0], group, subject]
          - tables.refusal-details: [0]
          - state.get: [with-its-group]
      answer:
        - [[0, 1, 2, 3, 4, 5, 6], [97, 9007199254740991, 92, 93, 1, 1, 96]]
        - code: [2, 2, 2, 2, 2, 2, 2]
          operation: [7, 2, 3, 4, 5, 6, 11]
          slot: [0, 0, 0, 0, 0, 0, 0]
        - null
  # The first finds its agent gone, and the last is one more than was offered.
  - refuse: 1
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [4], [0], [0]]
        - - outcome.launch: [[1], [1], [1], [0], [1], [0]]
          - outcome.launch: [[2], [1], [1], [0], [limit: [slot, 0]], [0]]
          - outcome.launch: [[3], [1], [1], [0], [limit: [slot, 1]], [0]]
          - outcome.launch-resources: [[0], [memory], [4294967297]]
          - outcome.launch: [[4, 5], [1, 1], [1, 1], [0, 0], [4, 5], [0, 0]]
          - &enough {outcome.demand: [[], [], [], [], [], [], []]}
        - tables.refusal-details: [0]
      answer: {code: [5, 7, 7, 1], operation: [1, 1, 1, 1], slot: [1, 1000001, 4, 5]}
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [4], [0], [0]]
        - - each:
              - limit: [variables, 0]
              - outcome.launch-environment: [[0], &v [join: [V, round: []]], [x]]
          - each: [limit: [variables, 1], outcome.launch-environment: [[1], *v, [x]]]
          - outcome.launch-environment:
              - [2, 3]
              - [V, V]
              - [text: [limit: [variable-bytes, -1], x], text: [limit: [variable-bytes, 0], x]]
          - outcome.launch: [&0s [0, 0, 0, 0], &1s [1, 1, 1, 1], *1s, *0s, [0, 1, 2, 3], *0s]
          - *enough
        - tables.refusal-details: [0]
      answer: {code: [7, 7], operation: [1, 1], slot: [1, 3]}
  - expect: {workload: a, slots: [0, 2, 1000000]}
  - exit: {task: a.0}
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [1], [0], [0]]
        - - outcome.quarantine: [1, 1, 1, why]
          - outcome.launch: [[2], [1], [1], [0], [8], [0]]
          - outcome.send: [3, 2, "1"]
          - outcome.forget: [[4], [1]]
        - [tables.refusal-details: [0], at: [tables.workloads: [0], quarantined-generation]]
      answer:
        - {code: [4, 3, 0], operation: [1, 11, 3], slot: [8, 0, 0]}
        - [1]
  - call:
      verb: do
      arguments:
        - outcome.forget: [times: [limit: [refusals, 2], 0], times: [1002, 99]]
        - - size: [at: [tables.refusals: [0], group]]
          - pick: [at: [tables.refusals: [0], reason], 999, 1000]
          - pick: [at: [tables.refusal-details: [0], operation], 999, 1000]
      answer:
        - 1001
        - [no task of this seat, "2 more were refused"]
        - [3, 0]
  - cut: m1
  - remove: a
  - query:
      verb: read
      arguments:
        - mod: [at: [tables.workloads: [0], workload-flags, 0], 256]
      answer: [1]
