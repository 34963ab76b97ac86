# The clocks, and turns that are asked for.
begins: 2026-03-01T00:00:00Z
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - [clock.now: [], clock.wall: [], clock.turn-no: [], clock.seed: []]
      answer: [1000, 1772323200000, 1, 4048432278353432]
  - call:
      verb: always
      arguments:
        - state.set: [0, last, join: [clock.now: []]]
  - call:
      verb: do
      arguments:
        - [outcome.wake-at: [9000], outcome.wake-at: [5000], outcome.wake-at: [4294967297]]
  - wait: 10s
  - query: {verb: read, arguments: {state.get: [last]}, answer: "5000"}
  - call:
      verb: do
      arguments:
        - outcome.wake-at-wall: [1772323215000]
  - wait: 10s
  - query: {verb: read, arguments: {state.get: [last]}, answer: "16000"}
