apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: shop/eu
  set: {members: "${KELSON_ADDR}", interval: 1s}
  client: client.yaml
  timeout: 30m
  steps:
    - check: [query, "count(kelson_task_memory_request_bytes{workload='prometheus'}) == 2"]
    - check: [export, first]
    - kill: {workload: "Service/$(vars.name)", slot: 0}
    - wait: {}
    - upgrade:
        rules: "groups: [{name: test, rules: [{record: highest, expr: 'max(max_over_time(probe_first[1h]))'}]}]"
        config: "- {job_name: further, static_configs: []}"
    - check: [query, "highest == 42"]
    - check: [query, "prometheus_sd_discovered_targets{config='further'}"]
    - replace: {workload: "Service/$(vars.name)", slot: 1}
    - check: [export, second]
    - wait: {}
