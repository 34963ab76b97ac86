# A version in another language may have left any bytes. They void no turn, and can be replaced.
config: {greeting: suite}
steps:
  - leave: {key: map/map/é, bytes: [97, 255, 122]}
  - call: {verb: do, arguments: [0, state.get: [map/map/é]], answer: "a\uFFFDz"}
  - query: {verb: look, error: cannot be read}
  - call:
      verb: do
      arguments: [state.set: [0, map/map/é, "1"], state.get: [map/map/é]]
      answer: "1"
