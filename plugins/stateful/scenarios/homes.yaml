# Volumes are made where the server can run, whichever task comes first.
steps:
  - agents: {count: 1, cpus: 8}
  - agents: {count: 1, cpus: 1, attributes: {disk: ssd}}
  - agents: {count: 1, cpus: 2, memory: 1Gi, attributes: {disk: ssd}}
  - apply:
      kind: Stateful
      name: db
      spec:
        groups: [{name: db}]
        tasks:
          - {name: format, group: db, goal: once, run: {command: format}, resources: {memory: 2Gi}, volumes: &data [{name: data, size: 1Gi, path: data}]}
          - {name: server, group: db, run: {command: v1}, resources: {cpus: 2}, volumes: *data, placement: {constraints: [{attribute: disk, is: ssd}]}}
  - wait: 10s
  - expect: {workload: db, started: 0}
  - agents: {count: 1, cpus: 2, attributes: {disk: ssd}}
  - wait: 2m
  - exit: {task: db.0}
  - wait: 10s
  - expect: {workload: db, agents: [m4], health: Healthy}
