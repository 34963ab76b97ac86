# Fails with: demand-sparing: the demand after it has no key 7
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - [outcome.demand-sparing: [[7]], outcome.demand: [[], [], [], [], [], [], []]]
