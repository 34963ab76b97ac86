# Values are migrated once and whole, and never backwards.
limits: {operations: 16}
steps:
  - apply: {kind: Feeder, name: a, spec: {}}
  - expect: {workload: a, says: has 0 seeds}
  - call: {verb: leave, arguments: {name: a, form: 2, seeds: 10}}
  # The rest of this turn is too little.
  - call: {verb: leave, arguments: {name: a, form: 1, seeds: 4}}
  - expect: {workload: a, says: has 140 seeds}
  - query: {verb: count, arguments: {name: a}, answer: 14}
  - call: {verb: leave, arguments: {name: a, form: 3}}
  - expect: {workload: a, health: Degraded, says: has form 3}
  - call: {verb: leave, arguments: {name: a}, error: has form 3}
  - apply: {kind: Feeder, name: b, spec: {}}
  - call: {verb: leave, arguments: {name: b, form: 0, seeds: 3}}
  - expect: {workload: b, health: Degraded, says: "too old, with 27 seeds"}
  # It sees its own writes, and none of a try that has failed.
  - call: {verb: leave, arguments: {name: b}, error: with 27 seeds}
  - query: {verb: count, arguments: {name: b}, error: has form 0}
