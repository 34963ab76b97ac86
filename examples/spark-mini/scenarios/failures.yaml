# A worker that does not hand over its block is replaced. A partition has four tries. A driver that
# is lost begins again; one that fails does not.
steps:
  - agents: {count: 3}
  - apply: {kind: Spark, name: bad, spec: {workers: 1, ports: [{name: blocks}]}}
  - say: {task: bad.0, body: {job: [{id: 1, partitions: 1, shuffles: [1]}]}}
  - say: {task: bad.0, body: {job: [{id: 2, partitions: 1}, {id: 3, partitions: 1, shuffles: [2]}]}}
  - say: {task: bad.1, body: done}
  - say: {task: bad.0, body: {missing: 2}}
  - wait: 10s
  - expect: {workload: bad, started: 3, says: "job 2: 0 of 1 blocks, 1 of 1 workers"}
  - exit: {task: bad.1, code: 137}
  - wait: 10s
  - say: {task: bad.1, body: {failed: division by zero}}
  - say: {task: bad.1, body: {failed: division by zero}}
  - say: {task: bad.1, body: {failed: division by zero}}
  - lose: m1
  - wait: 10s
  - expect: {workload: bad, running: 2, says: no job yet}
  - exit: {task: bad.0, code: 1}
  - wait: 1h
  - expect: {workload: bad, running: 0, health: Degraded, reason: Failed}
