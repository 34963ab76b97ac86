# Reports above alarmAt are named, the highest first, until they fall or their machine leaves.
steps:
  - agents: {count: 3}
  - apply: {kind: Sentinel, name: disk, spec: {alarmAt: 80}}
  - wait: 10s
  - expect: {workload: disk, agents: [m1, m2, m3], health: Healthy}
  - say: {task: disk.1, body: {value: 85}}
  - say: {task: disk.2, body: {value: 97.5}}
  - say: {task: disk.3, body: {value: full}}
  - expect: {workload: disk, health: Degraded, reason: Alarm, says: "above 80: m2 (97.5), m1 (85)"}
  - failover
  - query:
      verb: reports
      arguments: {name: disk}
      answer:
        - {machine: m2, value: 97.5, alarm: true, silent: false}
        - {machine: m1, value: 85, alarm: true, silent: false}
        - {machine: m3, value: null, alarm: false, silent: false}
  - say: {task: disk.1, body: {value: 80}}
  # A report outlives the task that said it.
  - exit: {task: disk.2, code: 1}
  - wait: 10s
  - expect: {workload: disk, running: 3, says: "above 80: m2 (97.5);"}
  - lose: m2
  - wait: 10s
  - expect: {workload: disk, running: 2, health: Healthy}
  - remove: disk
  - wait: 10s
