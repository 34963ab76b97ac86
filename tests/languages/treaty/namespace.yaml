# Offers stay below the limit of a namespace, but whoever takes all of its choices does not.
config: {greeting: suite}
steps:
  - agents: {count: 2}
  - namespace: {limit: {cpus: "0.15"}}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - [outcome.demand-choices: [[7], [2]], outcome.demand: [[7], [1], [1], [0], [1], [0], [0]]]
        - - outcome.launch: [[0, 0], [1, 1], [1, 1], [0, 0], [0, 1], [0, 1]]
          - outcome.demand: [[], [], [], [], [], [], []]
        - tables.refusal-details: [0]
      answer: {code: [6], operation: [1], slot: [1]}
