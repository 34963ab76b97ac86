apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restart}
spec:
  format: 2
  client: client.yaml
  timeout: 10m
  steps:
    - check: [write, first]
    - upgrade: {replicas: 3}
    # All members go down, and the first has stale data.
    - shell: |
        kelson framework call stateful suspend '{"name": "mariadb", "member": "server-0"}'
        size="show status like 'wsrep_cluster_size'"
        until kelson exec mariadb.1 -- sh mariadb.sh sql -Ne "$size" | grep 2; do sleep 1; done
        kelson exec mariadb.1 -- sh mariadb.sh sql -e "insert into app.entry values ('second')"
    - killAll: Stateful/$(vars.name)
    - shell: |
        kelson framework call stateful resume '{"name": "mariadb", "member": "server-0"}'
    - wait: {}
    - check: [read, first, second]
    - reinstall: {loseVolumes: [0]}
    - check: [read, first, second]
