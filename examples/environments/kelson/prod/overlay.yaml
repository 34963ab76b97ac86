apiVersion: kelson/v1
kind: Overlay
metadata: {name: prod}
spec:
  bases: [../base]
  namespace: prod
  labels: {tier: prod}
  vars: {version: "1.0.0", instances: 3}
  patches:
    - target: {kind: Service, name: web}
      merge:
        spec:
          resources: {memory: 128Mi}
