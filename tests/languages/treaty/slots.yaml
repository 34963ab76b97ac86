# The plan and the status of slots. The probe requests none of the planned steps.
config: {greeting: suite}
steps:
  - agents: {count: 2}
  - apply: {kind: Probe, name: a, spec: {}}
  - query:
      verb: read
      arguments:
        - tables.slot-status: [1, 0, a cpu]
        - &two {tables.slot-plan: [1, 2, 0, 0, 0, 5000, 1000, 1150, 300000]}
        - tables.slot-status: [1, 2, a cpu]
        - at: [tables.slot-status: [2, 0, a cpu], health]
        - pick: [tables.slot-plan: [1, 0, 1, 0, 0, 5000, 1000, 1150, 300000], slot, agent]
        - tables.slot-plan: [2, 2, 0, 0, 0, 5000, 1000, 1150, 300000]
        - at: [tables.slot-status: [1, 0, a cpu], health]
      answer:
        - {health: [], rollout: [], reason: [], message: [], healthy: [], stale: []}
        - {task: [], action: [], slot: [0, 1], agent: [], wake-at: [], fuel: [504]}
        - health: [1]
          rollout: [0]
          reason: [Waiting]
          message: ["0 of 2 tasks are healthy, 2 waiting for a cpu"]
          healthy: [0]
          stale: [0]
        - []
        - [[1, 2], [1, 2]]
        - {task: [], action: [], slot: [], agent: [], wake-at: [], fuel: [100]}
        - []
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [2], [1], [0]]
        - - outcome.launch: [[0, 0], [1, 1], [1, 1], [0, 0], [0, 1], [0, 0]]
          - outcome.demand: [[], [], [], [], [], [], []]
  - wait: 10s
  # A turn's rows are only the changed ones, but its plan covers all.
  - call:
      verb: do
      arguments:
        - - pick: [tables.slot-plan: [1, 1, 0, 0, 0, 5000, 1000, 1150, 300000], task, action, slot]
          - pick: [tables.slot-status: [1, 0, a cpu], health, rollout, healthy]
      answer: [[[2], [1], []], [[0], [1], [1]]]
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.2"}}}
  - query:
      verb: read
      arguments:
        - pick: [*two, task, action, slot]
        - at: [tables.slot-status: [1, 0, a cpu], stale]
        # 100 % unavailable; a surge of 50 %; that surge with volumes, and with a static port.
        - pick: [tables.slot-plan: [1, 2, 2, 100, 0, 5000, 1000, 1150, 300000], task, slot]
        - pick: [tables.slot-plan: [1, 2, 4, 0, 50, 5000, 1000, 1150, 300000], task, slot]
        - pick: [tables.slot-plan: [1, 2, 12, 0, 50, 5000, 1000, 1150, 300000], task, slot]
        - pick: [tables.slot-plan: [1, 2, 20, 0, 50, 5000, 1000, 1150, 300000], task, slot]
      answer:
        - [[1], [0], []]
        - [2]
        - [[1, 2], []]
        - [[], [0]]
        - [[1], []]
        - [[1], []]
  - exit: {task: a.1, code: 3}
  - query:
      verb: read
      arguments:
        pick: [tables.slot-plan: [1, 0, 0, 0, 0, 5000, 1000, 1150, 300000], task, action]
      answer: [[1, 2], [1, 4]]
