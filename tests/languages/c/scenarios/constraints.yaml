# The constraints of a kind hold beside those of a manifest: an a100, and one task on a machine.
steps:
  - agents: {attributes: {gpu: t4, disk: ssd, rack: a, region: eu, zone: a}}
  - agents: {attributes: {gpu: a100, disk: ssd, rack: a, region: eu, zone: a}}
  - apply: {kind: Trainer, name: one, spec: {}}
  - wait: 10s
  - expect: {workload: one, agents: [m2], says: where its constraints hold}
  - agents: {attributes: {gpu: a100, disk: ssd, rack: a, region: eu, zone: a}}
  - wait: 10s
  - expect: {workload: one, agents: [m2, m3], health: Healthy}
  - apply: {kind: Trainer, name: two, spec: {placement: {constraints: [{attribute: machine, unlike: m2}]}}}
  - wait: 10s
  - expect: {workload: two, agents: [m3]}
