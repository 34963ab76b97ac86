apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restore-dev}
spec:
  format: 2
  profile: dev
  set: {certificates: ""}
  client: client.yaml
  steps:
    - shell: sh operate.sh add-store
    - check: [create]
    - upgrade: {backupStore: local}
    - check: [write]
    - check: [application, "1"]
    - check: [sql, "create role reports login password 'ours'"]
    - shell: kelson backup create Stateful/postgresql --wait
    - check: [erase]
    - check: [sql, drop role reports]
    - check: [sql, drop database app]
    # The passwords in git win over those in the backup.
    - shell: kelson package upgrade postgresql --rotate password --rotate ca --wait
    - shell: kelson backup restore Stateful/postgresql --yes --wait
    - wait: {}
    - check: [verify]
    - check: [application, "2"]
    - check: [login, reports, ours]
    # A dump runs with an empty search path, so this constraint fails while it loads.
    - check:
        - sql
        - >-
          create function one() returns int return 1;
          create function limit_of() returns int language plpgsql as 'begin return one(); end';
          create table checked (n int check (n <= limit_of())); insert into checked values (1)
    - shell: kelson backup create Stateful/postgresql --wait
    - shell: kelson backup restore Stateful/postgresql --yes --wait
    - shell: sh operate.sh logged 'the dump does not load'
    - upgrade: {lenientRestore: true}
    - check: [sql, select 1 / count(*) from checked]
