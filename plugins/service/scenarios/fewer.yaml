# The oldest instances go first, and the others keep their slots.
steps:
  - agents: {count: 2}
  - apply: {kind: Service, name: web, spec: {instances: 4, killSelection: oldest}}
  - wait: 10s
  - exit: {task: web.0, code: 1}
  - wait: 10s
  - apply: {kind: Service, name: web, spec: {instances: 2, killSelection: oldest}}
  - wait: 10s
  - expect: {workload: web, slots: [0, 3], started: 5, health: Healthy}
  # Zones stay even, though the oldest are all in one.
  - remove: web
  - agents: {count: 1, attributes: {zone: a}}
  - apply: {kind: Service, name: api, spec: {instances: 2, killSelection: oldest, placement: {constraints: [{attribute: zone, groupBy: 1}]}}}
  - wait: 10s
  - agents: {count: 1, attributes: {zone: b}}
  - apply: {kind: Service, name: api, spec: {instances: 4, killSelection: oldest, placement: {constraints: [{attribute: zone, groupBy: 1}]}}}
  - wait: 10s
  - expect: {workload: api, agents: [m3, m3, m4, m4]}
  - apply: {kind: Service, name: api, spec: {instances: 2, killSelection: oldest, placement: {constraints: [{attribute: zone, groupBy: 1}]}}}
  - wait: 10s
  - expect: {workload: api, slots: [1, 3], agents: [m3, m4], health: Healthy}
