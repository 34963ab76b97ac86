# Each column of workloads, tasks and agents, and what is asked about one of them.
config: {greeting: suite}
steps:
  - agents: {count: 2, gpus: 2, attributes: {rack: r1}}
  - apply:
      kind: Probe
      name: a
      spec:
        resources: {cpus: "2", memory: 1Gi, disk: 1Gi, gpus: "0.5"}
        ports: [{name: web}]
        volumes: [{name: data, size: 1Gi, path: data}]
  - call:
      verb: do
      arguments:
        - [outcome.demand-agent: [[7], [2]], outcome.demand: [[7], [1], [1], [0], [1], [0], [-1]]]
        - - outcome.launch-resources: [[0, 0], [cpus, memory], [1500, 1048576]]
          - outcome.launch: [[0], [1], [1], [0], [5], [0]]
          - outcome.demand: [[], [], [], [], [], [], []]
          - outcome.set-good-generation: [0, 1, 1]
          - outcome.set-status: [0, 1, 1, 2, 3, Odd, grüß 🌍]
        - at: [tables.refusals: [0], reason]
      answer: []
  - expect: {workload: a, slots: [5], agents: [m2], health: Degraded, reason: Odd, says: grüß 🌍}
  - drain: m2
  - query:
      verb: read
      arguments:
        - pick: [&workloads {tables.workloads: [0]}, id, generation, good-generation, kind]
        - pick: [*workloads, quarantined-generation, generation-since]
        - pick: [&tasks {tables.tasks: [0]}, id, workload, generation, template, slot, agent]
        - pick: [*tasks, task-state, health, state-since, healthy-since, exit-code, attempts]
        - mod: [at: [*tasks, task-flags, 0], 256]
        - mod: [at: [*tasks, template-id, 0], at: [*workloads, template-id, 0]]
        - mod: [at: [*tasks, template-id, 0], at: [*workloads, good-template-id, 0]]
        - pick: [&agents {tables.agents: [0]}, agent, agent-state, agent-since, agent-deadline]
        - tables.pages: [0]
        - tables.pages: [3]
        - tables.pages: [7]
      answer:
        - [[1], [1], [1], [0]]
        - [[0], [1100]]
        - [[1], [1], [1], [0], [5], [2]]
        - [[2], [1], [1200], [1200], [-1], [1]]
        - 1
        - 0
        - 0
        - [[2], [1], [1300], [601300]]
        - 1
        - 0
        - 0
  - resume: m2
  - query:
      verb: read
      arguments:
        - pick: [*agents, free-cpus, free-memory, free-disk]
        - tables.config: []
        - tables.workload-name: [1]
        - at: [parse: [tables.workload-spec: [1, 1]], run, command]
        - tables.task-endpoints: [[1]]
        - tables.agent-attributes: [2]
        - tables.resource-names: []
        - tables.agent-resource: [0, 0]
        - tables.agent-devices: [[2], gpus]
        - tables.agent-device-ids: [[2, 4294967295, 1], gpus]
        - tables.volumes: [1, 1, 0, 0]
        - at: [tables.suitable-agents: [1, 1, 0, 1], agent]
        - mod: [at: [tables.suitable-agents: [1, 1, 0, 0], suitable-flags, 0], 256]
      answer:
        - [[2500], [8588886016], [135291469824]]
        - '{"greeting":"suite"}'
        - a
        - work
        - {address: ["10.0.0.2"], port: [20000], port-name: [web], task: [1]}
        - [[isolation.volumes, bind], [machine, m2], [rack, r1]]
        - [gpus]
        - {free: [1500], total: [2000]}
        - {agent: [2, 2], free: [500, 1000]}
        - ["0", "1", "0", "1"]
        - {agent: [2], slot: [5]}
        - [2]
        - 1
  # What is not there, by the largest numbers.
  - query:
      verb: read
      arguments:
        - tables.workload-name: [9007199254740991]
        - tables.workload-spec: [4294967297, 1]
        - tables.task-end: [1]
        - tables.call-arguments: [1]
        - tables.agent-attributes: [4294967295]
        - tables.agent-devices: [[4294967295], gpus]
        - tables.agent-device-ids: [[2], tapes]
        - tables.suitable-agents: [1, 1, 0, 4294967295]
        - tables.agent-resource: [0, 1]
        - tables.task-deadlines: [0]
      answer:
        - null
        - null
        - null
        - null
        - null
        - {agent: [], free: []}
        - []
        - {agent: [], suitable-flags: []}
        - {free: [], total: []}
        - []
  - exit: {task: a.5, code: 3}
  - query:
      verb: read
      arguments:
        - tables.task-end: [1]
        - pick: [*tasks, task-state, exit-code]
      answer: [exited with status 3, [[5], [3]]]
  - call:
      verb: do
      arguments:
        - outcome.forget: [[0], [1]]
        - mod: [at: [*tasks, task-flags, 0], 256]
      answer: 16
