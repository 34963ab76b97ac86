# Fails with: add-demand: the sync after it has no workload 2
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - - outcome.add-demand: [2, 1, 0, [0], [1], 0, 0, 0, 0, 0]
          - outcome.sync-demand: [[1]]
