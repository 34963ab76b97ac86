apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  set: {members: "${KELSON_ADDR}", interval: 1s}
  client: client.yaml
  timeout: 30m
  steps:
    - check: [query, "up{job='kelson'} == 1"]
    - check: [export, first]
