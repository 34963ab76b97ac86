# What `Slots` does about changes, which is the same in every language.
steps:
  - invalid: {kind: MyKind, spec: {count: 1001}, says: "1000"}
  - invalid: {kind: MyKind, spec: {cuont: 1}, says: cuont}
  - apply: {kind: MyKind, name: hall, spec: {count: 3, resources: {cpus: 1}}}
  - expect: {workload: hall, running: 0, reason: Waiting}
  - agents: {count: 2, cpus: 2}
  - wait: 10s
  - expect: {workload: hall, slots: [0, 1, 2], health: Healthy}
  - apply: {kind: MyKind, name: hall, spec: {count: 3, resources: {cpus: 1}, run: {command: second}}}
  - wait: 30s
  - expect: {workload: hall, running: 3, started: 6, health: Healthy}
  - apply: {kind: MyKind, name: hall, spec: {count: 5, resources: {cpus: 1}, run: {command: second}}}
  - wait: 10s
  - expect: {workload: hall, running: 4, says: 1 waiting}
  - apply: {kind: MyKind, name: hall, spec: {resources: {cpus: 1}, run: {command: second}}}
  - expect: {workload: hall, slots: [0], health: Healthy}
  - remove: hall
  - expect: {workload: hall, running: 0}
