apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  instances: 3
  run:
    image: localhost:5000/web:1
    env:
      DATABASE_URL: postgres://postgres@db:5432/postgres
      VERSION: one
  ports: [{name: http, containerPort: 8080, servicePort: 80}]
  health: {tcp: {port: http}}
  update: {minHealthyTime: 1s}
