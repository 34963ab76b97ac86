apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars:
    replicas: 2
    cpus: 1
    memory: 2Gi
    controllerMemory: 512Mi
    nodes: 3
    nodeCpus: 2
    nodeMemory: 4Gi
    nodeDisk: 20Gi
  patches:
    - target: {kind: Service}
      merge:
        spec:
          placement: {constraints: [{attribute: machine, unique: true}]}
          update: {minHealthyTime: 5s}
    - target: {kind: Service, name: "$(vars.name)"}
      merge: {spec: {placement: {preferences: [{attribute: zone, without: "Service/$(vars.name)"}]}}}
    - target: {kind: Service, name: "$(vars.name)-controllers"}
      merge: {spec: {placement: {preferences: [{attribute: zone, without: "Service/$(vars.name)-controllers"}]}}}
    - target: {kind: Service, name: "$(vars.name)-scheduler"}
      merge: {spec: {placement: {preferences: [{attribute: zone, without: "Service/$(vars.name)-scheduler"}]}}}
    - target: {kind: Stateful}
      json:
        - {op: add, path: /spec/tasks/0/placement/constraints/-, value: {attribute: machine, unique: true}}
        - {op: add, path: /spec/tasks/0/placement/preferences, value: [{attribute: zone, without: "Stateful/$(vars.name)-nodes"}]}
