apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, drill.py]
    dns: cluster
    env: {NAME: "$(vars.name)", PASSWORD: {secretRef: "$(vars.name)-password"}}
    certificate: {path: tls}
    files:
      - {path: drill.py, source: ./drill.py}
      - {path: python.lock, source: ./python.lock}
    dependencies: [{client: conda, lockfile: python.lock, path: python}]
