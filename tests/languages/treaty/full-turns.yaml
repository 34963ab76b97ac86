# A turn counts as far as it goes. The probe's own write comes first, with 2 bytes and its price.
limits: {operations: 16, stateWrites: 1Ki}
config: {greeting: suite}
steps:
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - [outcome.prices: [], outcome.operations-left: [], outcome.bytes-left: []]
      answer: [[48, 20, 20, 36, 32, 32, 24, 56, 16], 16, 258031]
  # Refusals show what was noted.
  - call:
      verb: do
      arguments:
        - outcome.forget: [times: [limit: [operations, 1], 0], range: [17, 1]]
        - at: [tables.refusals: [0], subject]
      answer: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
  - call:
      verb: do
      arguments:
        - [state.set: [1, a, text: [limit: [state-writes, -3], x]], state.set: [2, b, ""]]
        - state.list: ["", ""]
      answer: [a]
  # Neither a group that is cut counts, nor state in group 0.
  - call:
      verb: do
      arguments:
        - [state.set: [0, b, ""], state.set: [1, c, ""], state.set: [1, d, text: [1024, x]]]
        - state.list: ["", ""]
      answer: [a]
