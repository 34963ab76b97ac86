# More orders than one turn has room for: the last worker gets its own in a later one.
limits: {operations: 16}
steps:
  - agents: {count: 2}
  - apply: {kind: Spark, name: wide, spec: {workers: 30, ports: [{name: blocks}]}}
  - wait: 1s
  - say: {task: wide.0, body: {job: [{id: 1, partitions: 30}, {id: 2, partitions: 1, shuffles: [1]}]}}
  - wait: 1s
  - say: {task: wide.30, body: done}
  - expect: {workload: wide, says: "1 of 30 blocks, 30 of 30 workers"}
