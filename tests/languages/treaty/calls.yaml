# Calls wait until they are answered, once.
config: {greeting: suite}
steps:
  - call: {verb: wait, arguments: {é: 🌍}}
  - call:
      verb: do
      arguments:
        - - pick: [tables.calls: [0], call-since, verb, caller]
          - tables.call-arguments: [&first {at: [tables.calls: [0], call, 0]}]
      answer: [[[1000, 1100], [wait, do], [kernel, kernel]], '{"é":"🌍"}']
  - call:
      verb: do
      arguments:
        - [outcome.reply: [1, *first, ok, "1"], outcome.reply: [2, *first, ok, "2"]]
        - [at: [tables.refusals: [0], group], tables.refusal-details: [0]]
      answer: [[2], {code: [3], operation: [10], slot: [0]}]
  - call: {verb: always, arguments: {outcome.reply: [0, *first, err, not now]}, error: not now}
  - call: {verb: always, arguments: {outcome.reply: [0, *first, ok, "{"]}, error: is not JSON}
