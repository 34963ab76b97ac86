apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  profile: production
  agents: 3
  set: {cpus: 0.25, memory: 512Mi, disk: 1Gi}
  client: client.yaml
  timeout: 12m
  steps:
    - check: [write, first]
  drill:
    roles: [{workload: "Stateful/$(vars.name)", locate: leader}]
    # Erlang drops a silent peer within 25 s, and gives up on reconnecting after 7 s.
    maxPause: 45s
    metrics: {workload: "Stateful/$(vars.name)", port: metrics}
    outside: [{listen: 5671, service: "$(vars.name)", port: amqp}]
    omit: [hang, partition, control-plane-outage, drain, rotate]
