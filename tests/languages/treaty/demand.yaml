# What is offered for each way to ask.
config: {greeting: suite}
steps:
  - agents: {count: 65}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - - outcome.demand-sparing: [[7]]
          - outcome.demand: [[7, 9007199254740991], [1, 1], [1, 1], [0, 0], [2, 3], [0, 1], [-1, 1]]
        - [tables.offers: [0], tables.offer-demands: [0]]
      answer:
        - {agent: [65, 1, 2], count: [3, 1, 1], key: [9007199254740991, 7, 7], offer: [0, 1, 2]}
        - {generation: [1, 1, 1], template: [0, 0, 0], workload: [1, 1, 1]}
  - call:
      verb: do
      arguments:
        - - outcome.demand-agent: [[8, 9], [65, 4294967295]]
          - outcome.change-demand:
              [[7, 8, 9], &1s [1, 1, 1], *1s, &0s [0, 0, 0], [0, 4, 1], *0s, *0s]
        - tables.offers: [0]
      answer: {agent: [65, 65], count: [3, 4], key: [9007199254740991, 8], offer: [0, 1]}
  - call:
      verb: do
      arguments:
        - - outcome.demand-choices: [[7], [limit: [demand-choices, 0]]]
          - outcome.demand: [[7], [1], [1], [0], [1], [0], [0]]
        - &offered {size: [at: [tables.offers: [0], agent]]}
      answer: 64
  # An agent has room for 40.
  - call:
      verb: do
      arguments:
        - - outcome.demand-together: [[7], [limit: [demand-together, 0]], [0]]
          - outcome.demand: [[7], [1], [1], [0], [2000], [1], [0]]
        - *offered
      answer: 50
  - call:
      verb: do
      arguments:
        - - outcome.demand-together: [[7], [limit: [demand-together, 1]], [0]]
          - outcome.demand: [[7], [1], [1], [0], [2001], [1], [0]]
        - *offered
      answer: 0
