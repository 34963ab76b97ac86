apiVersion: kelson/v1
kind: PackageTest
metadata: {name: smoke}
spec:
  format: 2
  client: client.yaml
  timeout: 20m
  steps:
    - check: [anonymous]
    - check: [write, first]
    - shell: kelson exec "$KELSON_PACKAGE_NAME" -- sh etcd.sh snapshot | grep -ac first/50
    - shell: kelson exec "$KELSON_PACKAGE_NAME" -- sh etcd.sh ctl endpoint status -w json | grep '"dbSizeQuota":536870912'
    - kill: {workload: "Stateful/$(vars.name)", slot: 0}
    - check: [read, first]
    - upgrade: {members: 3}
    - upgrade: {members: 1}
    - shell: until [ "$(kelson exec "$KELSON_PACKAGE_NAME.0" -- sh etcd.sh ctl member list | wc -l)" = 1 ]; do sleep 1; done
    - check: [write, second]
    # The kept volumes are of members that the cluster has removed.
    - upgrade: {members: 3}
    - check: [members, second]
