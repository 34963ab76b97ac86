apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  run:
    command: web
    env:
      - LOG_LEVEL=info
      - LOG_LEVEL=debug
      - INHERITED
---
apiVersion: kelson/v1
kind: Service
metadata: {name: api}
spec:
  run:
    command: web
    env: [{name: LOG_LEVEL, value: info}, {name: A, valueFrom: {}}, {name: B}, {C: c}]
