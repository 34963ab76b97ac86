apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: bash
  env:
    PGPASSWORD: &internal {secretRef: "$(vars.name)-internal"}
    NAME: "$(vars.name)"
    LENIENT_RESTORE: "$(vars.lenientRestore)"
    REQUIRE_TLS: "$(vars.requireTls)"
    AWAITED_MEMBERS: "$(vars.replicas)"
    MEMORY: "$(vars.memory)"
  files:
    - {path: postgresql.sh, source: ./postgresql.sh}
    - {path: standalone.sh, source: ./standalone.sh}
    - {path: postgresql.conf, source: ./postgresql.conf}
    - {path: pg_hba.conf, source: ./pg_hba.conf}
    - {path: extra.conf, content: "$(vars.config)\n"}
    - {path: postgresql.lock, source: "./locks/postgresql-$(vars.version).lock"}
    - {path: previous.lock, source: "./locks/postgresql-$(vars.upgradeFrom).lock"}
    - {path: ca.pem, secretRef: "$(vars.name)-ca"}
  dependencies:
    - {client: conda, lockfile: postgresql.lock, path: dist}
    - {client: conda, lockfile: previous.lock, path: dist-previous}
spec:
  groups:
    - name: postgresql
      count: $(vars.replicas)
      # staleAfter must stay well below DROP_AFTER in standalone.sh.
      primary: {failOverAfter: $(vars.failOverAfter), staleAfter: 25s}
  minHealthyTime: 100ms
  tasks:
    - name: init
      group: postgresql
      goal: once
      run: {<<: *run, args: [standalone.sh, init]}
      resources: {memory: $(vars.memory)}
      volumes: &volumes
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: $(vars.backupStore)
            schedule: $(vars.backupSchedule)
            role: primary
            dump: {command: bash, args: [postgresql.sh, dump], file: dump.sql}
    - name: server
      group: postgresql
      run: {<<: *run, args: [standalone.sh, serve], certificate: {path: "$(vars.certificates)", signal: SIGHUP}}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: sql, servicePort: 5432}]
      volumes: *volumes
      readiness: {command: {command: bash, args: [standalone.sh, ready]}, interval: 2s, timeout: 4s, failures: 2}
      health: {command: {command: bash, args: [standalone.sh, healthy]}, timeout: 30s}
      stop: {signal: SIGINT, grace: 20s}
    # Runs again when a secret changes.
    - name: password
      group: postgresql
      goal: finish
      run:
        <<: *run
        args: [postgresql.sh, password]
        env:
          PGPASSWORD: *internal
          PASSWORD: {secretRef: "$(vars.name)-password"}
          APPLICATION: "$(vars.application)"
          APP_USER: "$(vars.user)"
          APP_DATABASE: "$(vars.database)"
          APP_PASSWORD: {secretRef: "$(vars.name)-app-password"}
    - name: backup
      group: postgresql
      goal: finish
      run:
        <<: *run
        args: [postgresql.sh, backup]
        env: &application {PGPASSWORD: *internal, APPLICATION: "$(vars.application)", APP_DATABASE: "$(vars.database)"}
    - {name: restore, group: postgresql, goal: finish, run: {<<: *run, args: [postgresql.sh, restore], env: *application}}
  plans:
    - name: deploy
      phases:
        - {name: primary, group: postgresql, role: primary, tasks: [init, server]}
        - {name: standby, group: postgresql, role: follower, tasks: [server]}
        # On kept volumes, its commits wait for the standbys.
        - {name: password, group: postgresql, role: primary, tasks: [password]}
    - name: update
      phases:
        - {name: roll, group: postgresql, tasks: [server]}
        - {name: password, group: postgresql, role: primary, tasks: [password]}
    - name: recover
      phases:
        - {name: promote, group: postgresql, promote: true, tasks: [server]}
        # Creates a database only after a forced promotion of an empty member.
        - {name: empty, group: postgresql, role: primary, tasks: [init, server, password]}
        - {name: copy, group: postgresql, role: follower, tasks: [server]}
    - name: backup
      parameters: &parameters [{name: FILE}, {name: DATABASE, default: ""}]
      phases: [{name: backup, group: postgresql, role: primary, tasks: [backup]}]
    - name: restore
      retries: 0
      parameters: *parameters
      phases: [{name: restore, group: postgresql, role: primary, tasks: [restore]}]
