apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: bash
    args: [client.sh]
    dns: cluster
    env:
      NAME: "$(vars.name)"
      VERSION: "$(vars.version)"
      PGPASSWORD: {secretRef: "$(vars.name)-password"}
      URL: {secretRef: "$(vars.name)-app-url"}
      CERTIFICATES: "$(vars.certificates)"
    certificate: {path: workload}
    files:
      - {path: ca.crt, secretRef: "$(vars.name)-ca-cert"}
      - {path: client.sh, source: ./client.sh}
      - {path: postgresql.lock, source: "../base/locks/postgresql-$(vars.version).lock"}
    dependencies: [{client: conda, lockfile: postgresql.lock, path: dist}]
  # A client in the background must outlive the node that a test replaces.
  placement: {preferences: [{attribute: machine, without: "Stateful/$(vars.name)"}]}
