# A map, a reduce and the driver's collect, each when the one before is whole. Then it stays done.
steps:
  - agents: {count: 3}
  - invalid: {kind: Spark, spec: {workers: 2}, says: must have one port}
  - apply: {kind: Spark, name: words, spec: {workers: 2, ports: [{name: blocks}]}}
  - expect: {workload: words, slots: [0, 1, 2], says: "no job yet, 2 of 2 workers"}
  - say:
      task: words.0
      body:
        job:
          - {id: 1, partitions: 3}
          - {id: 2, partitions: 1, shuffles: [1]}
          - {id: 3, partitions: 1, shuffles: [2]}
  - say: {task: words.2, body: done}
  - failover
  - say: {task: words.1, body: done}
  - say: {task: words.2, body: done}
  - expect: {workload: words, says: "job 1: 3 of 4 blocks", health: Progressing}
  - say: {task: words.1, body: done}
  - exit: {task: words.0}
  - wait: 1h
  - expect: {workload: words, running: 0, started: 3, reason: Complete, says: "computed: 4, lost: 0"}
  - apply: {kind: Spark, name: words, spec: {workers: 3, ports: [{name: blocks}]}}
  - expect: {workload: words, running: 0, reason: Complete}
  - apply: {kind: Spark, name: words, spec: {workers: 1, ports: [{name: blocks}], run: {command: other}}}
  - expect: {workload: words, running: 2, says: no job yet}
