# A kind tells its variables, and checks a change against what can be read of before.
steps:
  - apply: {kind: Feeder, name: a, spec: {}}
  - query:
      verb: variables
      arguments: {kind: Feeder, spec: {size: 1}, template: ""}
      answer: {variables: [ONE, TWO]}
  - query: {verb: variables, arguments: {kind: Feeder, spec: {}}, answer: {variables: []}}
  - query: {verb: variables, arguments: {kind: Feeder, spec: {size: x}}, error: cannot be read}
  - query:
      verb: validate
      arguments: {kind: Feeder, spec: {size: -1}, before: {size: 3}}
      answer: {problems: [{pointer: /size, message: was 3}]}
  - query:
      verb: validate
      arguments: {kind: Feeder, spec: {size: -1}, before: {size: x}}
      answer: {problems: []}
  - query:
      verb: validate
      arguments: {kind: Feeder, spec: {size: -1}, before: null}
      answer: {problems: []}
