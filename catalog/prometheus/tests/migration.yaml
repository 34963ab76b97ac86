apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  set: {members: "${KELSON_ADDR}", interval: 1s}
  client: client.yaml
  timeout: 30m
  steps:
    # The client needs this secret, and the upgrade derives its hash.
    - shell: |
        set -e
        cd "$(git rev-parse --show-toplevel)"
        echo 'our p@ssword' | kelson secret encrypt prometheus-password
        git add -A
        git -c user.name=test -c user.email=test@localhost commit -qm "Choose the password"
    - check: [export, first]
    - upgrade: {}
    - check: [query, "prometheus_build_info{goversion=~'go1.1[0-9].*'} and timestamp(prometheus_build_info) > time() - 2"]
    - check: [anonymous, /metrics]
    - check: [query, "prometheus_tsdb_retention_limit_bytes == 0"]
    - upgrade: {version: "3.13.5"}
    - check: [query, "prometheus_build_info{goversion=~'go1.2[0-9].*'}"]
    - check: [query, "max_over_time(probe_first[1h]) == 42"]
    - check: [export, second]
