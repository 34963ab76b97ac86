apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  resources: {cpus: &number 0.5}
  run:
    command: web
    env: &all
      PORT: *number
      KIND: no
      SIZE: 3.5
---
apiVersion: kelson/v1
kind: Service
metadata: {name: &name web2, labels: &labels {a: 1.5}}
spec:
  instances: *name
  run: {command: web, env: *labels}
