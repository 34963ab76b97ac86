apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: bash
    args: [client.sh]
    dns: cluster
    certificate: {path: tls}
    env:
      TLS: "$(vars.tls)"
      NAME: "$(vars.name)"
      AWS_ACCESS_KEY_ID: "$(vars.accessKey)"
      AWS_SECRET_ACCESS_KEY: {secretRef: "$(vars.name)-secret-key"}
    files: [{path: client.sh, source: ./client.sh}, {path: client.lock, source: ./client.lock}]
    dependencies: [{client: conda, lockfile: client.lock, path: env}]
  resources: {memory: 512Mi}
