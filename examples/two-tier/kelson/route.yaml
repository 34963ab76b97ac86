apiVersion: kelson/v1
kind: Route
metadata: {name: site}
spec:
  hosts: [localhost]
  rules: [{path: /, service: web, port: http}]
