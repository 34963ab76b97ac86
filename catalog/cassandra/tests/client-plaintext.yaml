# A client without TLS or a password.
apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, client.py]
    dns: cluster
    env:
      NAME: "$(vars.name)"
      NODES: "$(vars.nodes)"
      PYTHONPATH: lib
    files:
      - {path: client.py, source: ./client.py}
      - {path: client.lock, source: ./client.lock}
      - {path: python.lock, source: ./python.lock}
    dependencies:
      - {client: conda, lockfile: python.lock, path: python}
      - {client: pip, lockfile: client.lock, path: lib}
  resources: {memory: 256Mi}
