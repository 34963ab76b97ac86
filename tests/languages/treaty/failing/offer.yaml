# Fails with: offer 0 is not of this turn
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - outcome.launch: [[0], [1], [1], [0], [0], [0]]
