# Fails with: slot-plan: more than 1000001 slots
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - tables.slot-plan: [1, 1000002, 0, 0, 0, 0, 0, 0, 0]
