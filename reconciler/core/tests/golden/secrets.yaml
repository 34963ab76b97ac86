apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  run:
    command: web
    args: ["--password=${PASSWORD}"]
    env:
      PASSWORD: {secretRef: db-password}
    files:
      - {path: tls.key, secretRef: tls-key, template: true}
---
apiVersion: kelson/v1
kind: Service
metadata: {name: blog, namespace: shop}
spec:
  run:
    command: blog
    env:
      A: {secretRef: {name: db, key: password}}
      B: {secretRef: ../bank/db}
      C: {secretRef: db, optional: true}
    files:
      - {path: tls.key, secretRef: tls-key, content: x}
