# The seat's pairs. Those of the probe itself take two bytes while a call goes on.
limits: {state: 16Ki}
config: {greeting: suite}
steps:
  - call:
      verb: do
      arguments:
        - [state.set: [0, é, 🌍], state.set: [0, empty, ""], state.set: [0, gone, x]]
        - [state.delete: [0, gone], state.get: [gone], state.get: [é], state.get: [empty]]
      answer: [null, null, "🌍", ""]
  - call:
      verb: do
      arguments:
        - - state.set: [0, &longest {text: [limit: [key-bytes, 0], k]}, v]
          - [state.delete: [0, é], state.delete: [0, empty]]
        - [state.get: [*longest], state.delete: [0, *longest], state.bytes-left: []]
      answer: [v, null, 16384]
  - call:
      verb: do
      arguments:
        - - state.set: [1, k, text: [limit: [state, 0], x]]
          - state.set: [2, k, text: [limit: [state, -1], x]]
          - state.delete: [3, k]
        - [pick: [tables.refusals: [0], group, reason], tables.refusal-details: [0]]
      answer:
        - [[1], ["the seat's state would be 16385 bytes; the limit is 16384"]]
        - {code: [7], operation: [9], slot: [0]}
  - call:
      verb: do
      arguments:
        - each: [limit: [keys, 1], state.set: [0, join: [k, round: []], ""]]
        - [size: [state.list: [k, ""]], state.list: [k, k998], state.list: [l, ""]]
      answer: [1024, [k999], []]
