apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {instances: 2}
  patches:
    - target: {kind: Service}
      merge: {spec: {placement: {constraints: [{attribute: machine, unique: true}]}}}
