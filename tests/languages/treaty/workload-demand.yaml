# Demand whose keys the host chooses. An instance's memory decides what it keeps, so each turn
# declares the demand of both workloads.
config: {greeting: suite}
steps:
  - agents: {count: 3}
  - apply: {kind: Probe, name: a, spec: &small {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - apply: {kind: Probe, name: b, spec: *small}
  # Packed, with summed counts; and pinned, with a tag and a higher priority.
  - call:
      verb: do
      arguments:
        - - outcome.add-demand: [1, 1, 0, [0], [2], 1, -1, 0, 0, 0]
          - outcome.add-demand: [1, 1, 0, [0], [3], 0, 9, 0, 0, 0]
          - outcome.add-demand: [2, 1, 5, [2, 4294967295], [4, 1], 2, 0, 0, 0, 0]
          - outcome.sync-demand: [[1, 2]]
        - - pick: [tables.offers: [0], count]
          - at: [tables.offer-demands: [0], workload]
          - at: [tables.offers: [0], agent, 0]
          - mod: [at: [tables.offers: [0], key, 0], 8]
      answer: [[[4, 5]], [2, 1], 2, 5]
  - call:
      verb: do
      arguments:
        - - outcome.add-demand: [1, 1, 0, [0], [1], 0, 0, 3, 0, 0]
          - outcome.sync-demand: [[1, 2]]
        - &offered {at: [tables.offer-demands: [0], workload]}
      answer: [1, 1, 1]
  # An agent has capacity for 40.
  - call:
      verb: do
      arguments:
        - - outcome.add-demand: [1, 1, 0, [0], [121], 0, 0, 0, 121, 0]
          - outcome.add-demand: [2, 1, 0, [0], [1], 0, 0, 0, 0, 0]
          - outcome.sync-demand: [[1, 2]]
        - *offered
      answer: [2]
  - call:
      verb: do
      arguments:
        - outcome.sync-demand: [[1, 2]]
        - *offered
      answer: []
