apiVersion: kelson/v1
kind: Job
metadata: {name: "$(vars.name)-client"}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [client.py]
    dns: cluster
    certificate: {path: tls}
    env:
      NAME: "$(vars.name)"
      REPLICAS: "$(vars.replicas)"
      TLS: "$(vars.tls)"
      PASSWORD: {secretRef: "$(vars.name)-password"}
    files:
      - {path: client.py, source: ./client.py}
      - {path: python.lock, source: ./python.lock}
    dependencies: [{client: conda, lockfile: python.lock, path: python}]
