# Constraints about all instances hold for groups, and a sidecar's fixed port rules agents out.
steps:
  - agents: {count: 4}
  - apply:
      kind: Service
      name: other
      spec:
        ports: [{name: admin, port: 9000}]
        placement: {constraints: [{attribute: machine, is: m1}]}
  - apply:
      kind: Service
      name: web
      spec:
        instances: 3
        placement: {constraints: [{attribute: machine, unique: true}], preferences: [{attribute: machine, is: m1}]}
        sidecars: [{name: proxy, run: {command: proxy}, ports: [{name: admin, port: 9000}]}]
  - wait: 10s
  - expect: {workload: web, agents: [m2, m3, m4, m2, m3, m4], started: 6, health: Healthy}
  - remove: web
  - wait: 10s
  - apply:
      kind: Service
      name: web
      spec:
        instances: 3
        placement: {constraints: [{attribute: machine, unique: true}, {attribute: machine, unlike: m1}]}
        sidecars: [{name: proxy, run: {command: proxy}}]
  - wait: 30s
  - apply:
      kind: Service
      name: web
      spec:
        instances: 3
        placement: {constraints: [{attribute: machine, unique: true}, {attribute: machine, unlike: m1}]}
        sidecars: [{name: proxy, run: {command: proxy-2}}]
  - wait: 30s
  - expect: {workload: web, running: 6, started: 18, health: Healthy}
