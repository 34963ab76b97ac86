# What cannot work is refused at its place.
steps:
  - invalid: {kind: Stateful, says: "/tasks/0/group: no group", spec: {groups: [{name: db}], tasks: [{name: a, group: other, run: {command: a}}]}}
  - invalid: {kind: Stateful, says: "/tasks/1/name: another one", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}}, {name: a, group: db, run: {command: a}}]}}
  - invalid: {kind: Stateful, says: "/tasks/1/volumes: one task has", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}, volumes: [{name: data, size: 1Gi, path: data}]}, {name: b, group: db, run: {command: b}, volumes: [{name: data, size: 1Gi, path: data}]}]}}
  - invalid: {kind: Stateful, says: "/tasks/1/health/tcp/port", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}}, {name: b, group: db, run: {command: b}, health: {tcp: {port: sql}}}]}}
  - invalid: {kind: Stateful, says: "/tasks/0/run/args/0", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a, args: ["${ROLE}"]}}]}}
  - invalid: {kind: Stateful, says: "could run twice", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}, unreachable: {replaceAfter: 1m}}]}}
  - invalid: {kind: Stateful, says: "/tasks/0/peers/0", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}, peers: ["db:sql"]}]}}
  - invalid: {kind: Stateful, says: "wants a readiness check", spec: {groups: [{name: db, primary: {}}], tasks: [{name: a, group: db, run: {command: a}, volumes: [{name: data, size: 1Gi, path: data}]}]}}
  - invalid: {kind: Stateful, says: "no phase has task b", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}}, {name: b, group: db, run: {command: b}}], plans: [{name: update, phases: [{name: all, group: db, tasks: [a]}]}]}}
  - invalid: {kind: Stateful, says: "/plans/0/phases/0/tasks/0", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}}], plans: [{name: backup, phases: [{name: all, group: db, tasks: [b]}]}]}}
  - invalid: {kind: Stateful, says: "/plans/0/phases/0/promote", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}}], plans: [{name: backup, phases: [{name: all, group: db, tasks: [a], promote: true}]}]}}
  - invalid: {kind: Stateful, says: "gaol", spec: {groups: [{name: db}], tasks: [{name: a, group: db, run: {command: a}, gaol: once}]}}
