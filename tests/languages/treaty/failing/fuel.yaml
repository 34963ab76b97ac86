# Fails with: out of fuel
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - burn: [limit: [fuel, 0]]
