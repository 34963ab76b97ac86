# Fails with: slot-plan: unknown options 32
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - tables.slot-plan: [1, 1, 32, 0, 0, 0, 0, 0, 0]
