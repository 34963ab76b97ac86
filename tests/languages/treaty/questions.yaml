# A question changes nothing, and its failure harms nobody.
config: {greeting: suite}
steps:
  # The probe tells one problem more than are passed on; a scenario sees the first.
  - invalid: {kind: Probe, spec: {count: 7}, says: "/count: seven is unlucky"}
  - query: {verb: read, arguments: {limit: [problems, 1]}, answer: 101}
  - query: {verb: read, arguments: {outcome.wake-at: [0]}, error: during `turn` only}
  - query: {verb: read, arguments: {state.set: [0, a, b]}, error: during `turn` only}
  # Each language has its own words for it, with a capital or without.
  - query: {verb: read, arguments: {text: [limit: [memory, 1], x]}, error: emory}
  - query: {verb: read, arguments: {at: [limits.all: [], 2]}, answer: [operations, 10000]}
  # `describe` is told nothing, and a probe that said a byte more could not be loaded.
  - query:
      verb: read
      arguments: [described: [], limit: [description-bytes, 0]]
      answer: [131072, 131072]
