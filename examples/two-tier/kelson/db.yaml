apiVersion: kelson/v1
kind: Service
metadata: {name: db}
spec:
  run:
    image: postgres:15
    env:
      POSTGRES_HOST_AUTH_METHOD: trust
      PGDATA: /var/lib/postgresql/data/main
  resources: {memory: 256Mi}
  volumes: [{name: data, size: 256Mi, path: /var/lib/postgresql/data}]
  ports: [{name: sql, containerPort: 5432}]
  health: {command: {command: pg_isready, args: [-h, 127.0.0.1]}}
  update: {minHealthyTime: 1s}
