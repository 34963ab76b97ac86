# Members without volumes leave a machine that is drained, with all their tasks, one at a time.
steps:
  - agents: {count: 1}
  - apply: {kind: Stateful, name: front, spec: {groups: [{name: node, count: 2}], tasks: [{name: server, group: node, run: {command: server}}, {name: relay, group: node, run: {command: relay}}]}}
  - wait: 30s
  - agents: {count: 1}
  - drain: m1
  - expect: {workload: front, agents: [m2, m2, m1, m1]}
  - wait: 10s
  - expect: {workload: front, agents: [m2, m2, m2, m2], health: Healthy}
  - sick: front.1
  - wait: 10s
  - expect: {workload: front, running: 4, started: 9, health: Healthy}
