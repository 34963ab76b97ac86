# What has found no room in time, or came while it was suspended, is not made up for.
steps:
  - wait: 10s
  - apply: {kind: Crontab, name: report, spec: {schedule: "*/10 * * * *", startWithin: 1m}}
  - wait: 10m
  - expect: {workload: report, reason: Waiting}
  - wait: 2m
  - agents: {count: 1}
  - expect: {workload: report, started: 0, says: "00:10Z was missed"}
  - apply: {kind: Crontab, name: report, spec: {schedule: "*/10 * * * *", suspend: true}}
  - wait: 9m
  - expect: {workload: report, started: 0, health: Suspended}
  - apply: {kind: Crontab, name: report, spec: {schedule: "*/10 * * * *"}}
  - expect: {workload: report, started: 0, says: "the next run is at 2026-01-01T00:30Z"}
