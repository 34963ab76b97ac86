apiVersion: kelson/v1
kind: Service
metadata:
  name: web
  namespace: site
  lifecycle:
    dependsOn: [{kind: Job, name: schema, namespace: data}]
spec:
  instances: 2
  run:
    command: python/bin/python3
    args: [web.py]
    dns: cluster
    env:
      PASSWORD: {secretRef: words-password}
      PYTHONPATH: lib
    certificate: {path: tls}
    files:
      - {path: connections.py, source: ./programs/connections.py}
      - {path: web.py, source: ./programs/web.py}
      - {path: clients.lock, source: ./locks/clients.lock}
      - {path: python.lock, source: ./locks/python.lock}
    dependencies:
      - {client: conda, lockfile: python.lock, path: python}
      - {client: pip, lockfile: clients.lock, path: lib}
  resources: {cpus: 0.1, memory: 128Mi}
  ports: [{name: http, servicePort: 80}]
  readiness: {tcp: {port: http}}
  placement:
    preferences: [{attribute: zone, without: Service/web}]
