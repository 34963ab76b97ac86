# No failover, refusal or lost agent has a firing started twice.
steps:
  - agents: {count: 1}
  - wait: 10s
  - apply: {kind: Crontab, name: bill, spec: {schedule: "1 * * * *"}}
  - refuse: 1
  - wait: 80s
  - expect: {workload: bill, slots: [10001], started: 1}
  - failover
  - agents: {count: 1}
  - lose: m1
  - failover
  - wait: 10m
  - expect: {workload: bill, running: 0, started: 1, health: Degraded}
  - wait: 50m
  - expect: {workload: bill, slots: [10101], started: 2}
