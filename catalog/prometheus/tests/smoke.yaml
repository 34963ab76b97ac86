apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  set: {members: "${KELSON_ADDR}", interval: 1s}
  client: client.yaml
  timeout: 30m
  steps:
    - check: [query, "up{job='kelson'} == 1"]
    - check: [export, first]
    - check: [anonymous, "/api/v1/query?query=up"]
    # 80% of the volume, in whole mebibytes.
    - check: [query, "prometheus_tsdb_retention_limit_bytes == 819 * 1024 * 1024"]
    - rotate: password
    - check: [query, "up{job='prometheus'} == 1 and timestamp(up) > time() - 1"]
