apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: sh
    args: [client.sh]
    dns: cluster
    env:
      NAME: "$(vars.name)"
      REPLICAS: "$(vars.replicas)"
      REDISCLI_AUTH: {secretRef: "$(vars.name)-password"}
      TLS: "$(vars.tls)"
    certificate: {path: tls}
    files:
      - {path: client.sh, source: ./client.sh}
      - {path: valkey.lock, source: "../base/locks/valkey-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
