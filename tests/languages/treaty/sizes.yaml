# What is as long as it may be, and a byte longer.
config: {greeting: suite}
steps:
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  # 35: the probe's own write, and the price and key of this one.
  - call:
      verb: do
      arguments:
        - state.set: [1, a, text: [limit: [turn-bytes, -35], x]]
        - state.set: [1, b, text: [limit: [turn-bytes, -34], x]]
        - state.list: ["", ""]
      answer: [a]
  - call: {verb: do, arguments: [size: [state.get: [a]]], answer: 258013}
  - call:
      verb: do
      arguments: [state.set: [1, a, text: [64000, 🌍]], state.set: [1, b, state.get: [a]]]
  - call:
      verb: do
      arguments:
        - outcome.set-status:
            [0, 1, 1, 2, 3, text: [limit: [reason-bytes, 1], R], join: [text: [997, x], end]]
  - expect:
      workload: a
      reason: RRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRRR
      says: xend
  # JSON has two quotes more.
  - call: {verb: do, arguments: [text: [limit: [call-bytes, -2], x]]}
  - call: {verb: do, arguments: [text: [limit: [call-bytes, -1], x]], error: has 65537 bytes}
  # In many texts: JavaScript has no fuel for a single one of that length.
  - query: {verb: read, arguments: {limit: [answer-bytes, 0]}, answer: 1048576}
  - query: {verb: read, arguments: {times: [1025, text: [1020, x]]}}
  - query: {verb: read, arguments: {times: [1024, text: [1021, x]]}, error: has 1048577 bytes}
