apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restart}
spec:
  format: 2
  set: {replicas: 3, queueType: quorum}
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, first]
    - killAll: Stateful/$(vars.name)
    - wait: {}
    - check: [read, first]
    - shell: kelson exec rabbitmq.0 -- sh rabbitmq.sh ctl list_queues name members
