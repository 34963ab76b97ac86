# A look writes over a hearing, and does not undo it by what it forgets.
steps:
  # The kernel still knows the last ten tasks that were forgotten.
  - agents: {cpus: 11}
  - apply: {kind: Race, name: a, spec: {resources: {cpus: 1}}}
  - agents: {cpus: 1}
  - lose: m1
  - say: {task: a.11, body: 7}
  - expect: {workload: a, running: 0}
  - query: {verb: count, arguments: {name: a}, answer: 1}
