apiVersion: kelson/v1
kind: PackageTest
metadata: {name: major-upgrade}
spec:
  format: 2
  profile: production
  agents: 3
  timeout: 30m
  set: {version: "17.10", memory: 384Mi, disk: 2Gi, etcd.members: 1}
  client: client.yaml
  steps:
    - check: [create]
    - start: [keep-writing]
    # pg_upgrade rejects this type, and the old version must go on serving.
    - check: [sql, create table obstacle (it regproc)]
    - shell: kelson package upgrade postgresql --set version=18.6 --set upgradeFrom=17.10
    - shell: sh operate.sh logged "public.obstacle.it"
    - check: [write]
    - check: [is, show server_version, "17.10"]
    # What a primary leaves in etcd if its node is lost during pg_upgrade.
    - shell: kelson exec postgresql -- bash patroni.sh ctl edit-config -q --force -s pause=true -s upgrading=lost
    - shell: sh operate.sh logged "abandoned the major upgrade of lost"
    - check: [sql, drop table obstacle]
    - shell: sh operate.sh restart-primary
    - wait: {}
    - check: [standbys, quorum, "2"]
    - upgrade: {upgradeFrom: none}
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - check: [verify]
    - check: [application, "1"]
