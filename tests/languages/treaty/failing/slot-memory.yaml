# Fails with: slot-plan: 1000000 slots exceed the memory limit
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - tables.slot-plan: [1, 1000000, 0, 0, 0, 0, 0, 0, 0]
