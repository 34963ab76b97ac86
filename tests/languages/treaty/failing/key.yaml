# Fails with: a state key has 257 bytes
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - state.set: [0, text: [limit: [key-bytes, 1], k], v]
