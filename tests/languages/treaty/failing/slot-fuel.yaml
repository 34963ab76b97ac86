# Fails with: out of fuel
limits: {memory: 128Mi}
config: {greeting: suite}
steps:
  - apply: {kind: Probe, name: a, spec: {}}
  - call:
      verb: do
      arguments:
        - - tables.slot-plan: [1, 1000, 0, 0, 0, 0, 0, 0, 0]
          - tables.slot-plan: [1, 1000000, 0, 0, 0, 0, 0, 0, 0]
