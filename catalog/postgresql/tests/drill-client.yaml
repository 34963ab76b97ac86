apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, drill.py]
    dns: cluster
    env: {URL: {secretRef: "$(vars.name)-app-url"}}
    certificate: {path: tls}
    files:
      - {path: drill.py, source: ./drill.py}
      - {path: python.lock, source: ../base/locks/python.lock}
    dependencies: [{client: conda, lockfile: python.lock, path: python}]
