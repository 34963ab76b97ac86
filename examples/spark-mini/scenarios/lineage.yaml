# Later jobs go where the cached blocks are. Of a worker that is cut off, only those are made again.
steps:
  - agents: {count: 3, cpus: 1}
  - apply: {kind: Spark, name: means, spec: {workers: 2, ports: [{name: blocks}], resources: {cpus: 1}}}
  - say:
      task: means.0
      body: {job: [{id: 1, partitions: 2}, {id: 2, partitions: 2, cached: 1}, {id: 3, partitions: 1, shuffles: [2]}]}
  - say: {task: means.2, body: done}
  - say: {task: means.2, body: done}
  - say: {task: means.1, body: done}
  - say: {task: means.1, body: done}
  - expect: {workload: means, says: "job 1: 4 of 4 blocks"}
  - say:
      task: means.0
      body: {job: [{id: 1, partitions: 2}, {id: 4, partitions: 2, cached: 1}, {id: 5, partitions: 1, shuffles: [4]}]}
  - expect: {workload: means, says: "job 2: 2 of 4 blocks"}
  - say: {task: means.1, body: done}
  - cut: m3
  - wait: 15s
  - expect: {workload: means, says: "job 2: 2 of 4 blocks, 1 of 2 workers"}
  - say: {task: means.1, body: done}
  - say: {task: means.1, body: done}
  - expect: {workload: means, says: "job 2: 4 of 4 blocks"}
  - mend: m3
  - wait: 15s
  - expect: {workload: means, says: 2 of 2 workers}
  - exit: {task: means.0}
  - expect: {workload: means, says: "jobs: 2, blocks computed: 7, lost: 1"}
