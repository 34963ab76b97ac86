apiVersion: kelson/v1
kind: PackageTest
metadata: {name: tls}
spec:
  format: 2
  set: {members: "${KELSON_ADDR}", interval: 1s}
  client: client.yaml
  timeout: 30m
  steps:
    - shell: sh tls.sh
    # A fresh sample can only come from the second cluster.
    - check: [query, "up{job='kelson'} == 1 and timestamp(up) > time() - 1"]
    - check:
        - query
        - >-
          prometheus_sd_refresh_failures_total{mechanism='http'} == 0
          and prometheus_sd_refresh_duration_seconds_count > 3
          and timestamp(prometheus_sd_refresh_failures_total) > time() - 1
