# Fails with: kill: columns of unequal length
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - outcome.kill: [[0, 0], [1], [0]]
