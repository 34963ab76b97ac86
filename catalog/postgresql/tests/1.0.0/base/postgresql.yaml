apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: bash
  env:
    PGPASSWORD: &internal {secretRef: "$(vars.name)-internal"}
    MEMORY: "$(vars.memory)"
  files:
    - {path: postgresql.sh, source: ./postgresql.sh}
    - {path: postgresql.conf, source: ./postgresql.conf}
    - {path: pg_hba.conf, source: ./pg_hba.conf}
    - {path: extra.conf, content: "$(vars.config)\n"}
    - {path: postgresql.lock, source: "./locks/postgresql-$(vars.version).lock"}
  dependencies: [{client: conda, lockfile: postgresql.lock, path: dist}]
spec:
  groups:
    - name: postgresql
      count: $(vars.replicas)
      # staleAfter must stay well below DROP_AFTER in postgresql.sh.
      primary: {failOverAfter: $(vars.failOverAfter), staleAfter: 25s}
  minHealthyTime: 100ms
  tasks:
    - name: init
      group: postgresql
      goal: once
      run: {<<: *run, args: [postgresql.sh, init]}
      resources: {memory: $(vars.memory)}
      volumes: &volumes [{name: data, size: $(vars.disk), path: data}]
    - name: server
      group: postgresql
      run: {<<: *run, args: [postgresql.sh, serve]}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: sql, servicePort: 5432}]
      volumes: *volumes
      readiness: {command: {command: bash, args: [postgresql.sh, ready]}, interval: 2s, timeout: 4s, failures: 2}
      health: {command: {command: bash, args: [postgresql.sh, healthy]}, timeout: 30s}
      stop: {signal: SIGINT, grace: 20s}
    # Runs again when the secret changes.
    - name: password
      group: postgresql
      goal: finish
      run:
        <<: *run
        args: [postgresql.sh, password]
        env: {PGPASSWORD: *internal, PASSWORD: {secretRef: "$(vars.name)-password"}}
    - {name: backup, group: postgresql, goal: finish, run: {<<: *run, args: [postgresql.sh, backup]}}
    - {name: restore, group: postgresql, goal: finish, run: {<<: *run, args: [postgresql.sh, restore]}}
  plans:
    - name: deploy
      phases:
        - {name: primary, group: postgresql, role: primary, tasks: [init, server, password]}
        - {name: standby, group: postgresql, role: follower, tasks: [server]}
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
      parameters: &parameters [{name: FILE}, {name: DATABASE, default: postgres}]
      phases: [{name: backup, group: postgresql, role: primary, tasks: [backup]}]
    - name: restore
      parameters: *parameters
      phases: [{name: restore, group: postgresql, role: primary, tasks: [restore]}]
