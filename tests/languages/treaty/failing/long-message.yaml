# Fails with: send: 4097 bytes
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - outcome.send: [0, 1, text: [limit: [message-bytes, 1], "1"]]
