apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python3
    args: [client.py]
    dns: cluster
    env: {NAME: "$(vars.name)", PASSWORD: {secretRef: "$(vars.name)-password"}}
    files: [{path: client.py, source: ./client.py}]
  ports: [{name: metrics}]
