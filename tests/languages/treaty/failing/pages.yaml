# Fails with: agent-devices: more than 4096 agents
# One row more than a page has.
config: {greeting: suite}
steps:
  - agents: {count: 4097}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - query:
      verb: read
      arguments:
        - size: [at: [tables.suitable-agents: [1, 1, 0, 0], agent]]
        - at: [tables.suitable-agents: [1, 1, 0, limit: [page-rows, 0]], agent]
        - at: [tables.task-endpoints: [&page {times: [limit: [page-rows, 0], 1]}], task]
        - at: [tables.agent-devices: [*page, gpus], agent]
        - tables.agent-device-ids: [*page, gpus]
      answer: [4096, [4097], [], [], []]
  - query:
      verb: read
      arguments:
        tables.task-endpoints: [&more {times: [limit: [page-rows, 1], 1]}]
      error: more than 4096 tasks
  - query:
      verb: read
      arguments:
        tables.agent-device-ids: [*more, gpus]
      error: more than 4096 agents
  - call: {verb: do, arguments: [tables.agent-devices: [*more, gpus]]}
