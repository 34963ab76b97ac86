# Fails with: xxend
# Fails with: xcut log: 2 more lines were dropped
# The last lines of the log are told with a void turn.
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - - each: [limit: [log-lines, -2], log.write: [mod: [round: [], 4], line]]
          - log.write: [1, join: [text: [limit: [text-bytes, -3], x], end]]
          - log.write: [1, join: [text: [limit: [text-bytes, -3], x], cuts]]
          - each: [2, log.write: [1, dropped]]
          - state.delete: [0, ""]
