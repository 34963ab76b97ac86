apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  steps:
    - shell: |
        cp pool.manifest "$(git rev-parse --show-toplevel)/kelson/pool.yaml"
    - check: ["2"]
