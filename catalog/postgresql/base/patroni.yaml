apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle:
    prune: confirm
    dependsOn: [{kind: Stateful, name: $(vars.etcd)}]
x-client: &client
  command: bash
  env: &env
    NAME: "$(vars.name)"
    PGPASSWORD: {secretRef: "$(vars.name)-internal"}
  files:
    - &script {path: postgresql.sh, source: ./postgresql.sh}
    - &lock {path: postgresql.lock, source: "./locks/postgresql-$(vars.version).lock"}
  dependencies: [&dist {client: conda, lockfile: postgresql.lock, path: dist}]
x-patroni: &patroni
  command: bash
  dns: cluster
  sandbox: isolated
  env:
    <<: *env
    MEMORY: "$(vars.memory)"
    REPLICAS: "$(vars.replicas)"
    LENIENT_RESTORE: "$(vars.lenientRestore)"
    REQUIRE_TLS: "$(vars.requireTls)"
    FAIL_OVER_AFTER: "$(vars.failOverAfter)"
    ETCD: "$(vars.etcd)"
    ARCHIVE_URL: "$(vars.archiveUrl)"
    ARCHIVE_ENDPOINT: "$(vars.archiveEndpoint)"
    ARCHIVE_INTERVAL: "$(vars.archiveInterval)"
    ARCHIVE_DAYS: "$(vars.archiveDays)"
    ARCHIVE_PASSWORD: {secretRef: "$(vars.name)-archive-password"}
    RECOVER_FROM: "$(vars.recoverFrom)"
    RECOVER_TO: "$(vars.recoverTo)"
    AWS_ACCESS_KEY_ID: "$(vars.archiveAccessKey)"
    AWS_SECRET_ACCESS_KEY: {secretRef: "$(vars.name)-archive-key"}
    AWS_DEFAULT_REGION: "$(vars.archiveRegion)"
    AWS_EC2_METADATA_DISABLED: "true"
    # Many S3 servers reject the checksum headers that boto3 otherwise sends.
    AWS_REQUEST_CHECKSUM_CALCULATION: when_required
    AWS_RESPONSE_CHECKSUM_VALIDATION: when_required
  files:
    - *script
    - *lock
    - {path: patroni.sh, source: ./patroni.sh}
    - {path: cluster/archive.py, source: ./cluster/archive.py}
    - {path: cluster/clients.py, source: ./cluster/clients.py}
    - {path: cluster/encryption.py, source: ./cluster/encryption.py}
    - {path: cluster/formation.py, source: ./cluster/formation.py}
    - {path: cluster/monitor.py, source: ./cluster/monitor.py}
    - {path: cluster/reachability.py, source: ./cluster/reachability.py}
    - {path: cluster/server.py, source: ./cluster/server.py}
    - {path: cluster/settings.py, source: ./cluster/settings.py}
    - {path: cluster/tasks.py, source: ./cluster/tasks.py}
    - {path: postgresql.conf, source: ./postgresql.conf}
    - {path: pg_hba.conf, source: ./pg_hba.conf}
    - {path: extra.conf, content: "$(vars.config)\n"}
    - {path: ca.pem, secretRef: "$(vars.name)-ca"}
    - {path: etcd-ca.pem, secretRef: "$(vars.etcd)-ca"}
    - {path: previous.lock, source: "./locks/postgresql-$(vars.upgradeFrom).lock"}
    - {path: python.lock, source: ./locks/python.lock}
    - {path: patroni.lock, source: ./locks/patroni.lock}
  dependencies:
    - *dist
    - {client: conda, lockfile: previous.lock, path: dist-previous}
    - {client: conda, lockfile: python.lock, path: python}
    - {client: pip, lockfile: patroni.lock, path: pypi}
spec:
  groups:
    - name: postgresql
      count: $(vars.replicas)
      primary: {switchover: switchover}
  minHealthyTime: 2s
  tasks:
    - name: server
      group: postgresql
      run: {<<: *patroni, args: [patroni.sh, serve], certificate: {path: "$(vars.certificates)", signal: SIGHUP}}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: sql, servicePort: 5432}
        - {name: patroni, servicePort: 8008}
        - {name: metrics, servicePort: 9187}
      volumes:
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: $(vars.backupStore)
            schedule: $(vars.backupSchedule)
            role: primary
            dump: {command: bash, args: [postgresql.sh, dump], file: dump.sql}
      # Launches one member at a time, so that the zone preference sees the others.
      peers: ["postgresql:sql"]
      roleCheck: {command: bash, args: [patroni.sh, role]}
      readiness: {http: {port: metrics, path: /ready}, interval: 2s, timeout: 5s, failures: 2}
      health: {http: {port: metrics, path: /health}, timeout: 15s, grace: 2m}
      # Replication keeps connections open, so waiting for their end would only delay the handover.
      stop: {drain: 0s, grace: 1m}
      placement:
        constraints: [{attribute: machine, unique: true}]
        preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
    - {name: switchover, group: postgresql, goal: finish, run: {<<: *patroni, args: [patroni.sh, switchover]}}
    # It has the server's dependencies, so that the primary's node downloads them before a restart.
    - name: prepare
      group: postgresql
      goal: finish
      run:
        <<: *patroni
        args: [patroni.sh, prepare]
        env: {<<: *env, PASSWORD: &password {secretRef: "$(vars.name)-password"}}
    - name: converge
      group: postgresql
      goal: finish
      run: {<<: *patroni, args: [patroni.sh, converge], certificate: {path: "$(vars.certificates)"}}
      resources: {memory: 192Mi}
    - name: password
      group: postgresql
      goal: finish
      run:
        <<: *client
        args: [postgresql.sh, password]
        env:
          <<: *env
          PASSWORD: *password
          APPLICATION: "$(vars.application)"
          APP_USER: "$(vars.user)"
          APP_DATABASE: "$(vars.database)"
          APP_PASSWORD: {secretRef: "$(vars.name)-app-password"}
    - name: backup
      group: postgresql
      goal: finish
      run:
        <<: *client
        args: [postgresql.sh, backup]
        env: &application {<<: *env, APPLICATION: "$(vars.application)", APP_DATABASE: "$(vars.database)"}
    - {name: restore, group: postgresql, goal: finish, run: {<<: *client, args: [postgresql.sh, restore], env: *application}}
  plans:
    - name: deploy
      phases: &start
        # In parallel, because a cluster forms only once every member has reported its data.
        - {name: start, group: postgresql, tasks: [server], strategy: parallel}
        - {name: configure, group: postgresql, role: primary, tasks: [prepare, converge, password]}
    - name: update
      phases:
        - {name: prepare, group: postgresql, role: primary, tasks: [prepare]}
        - {name: roll, group: postgresql, tasks: [server]}
        - {name: configure, group: postgresql, role: primary, tasks: [converge, password]}
    - {name: recover, phases: *start}
    - name: backup
      parameters: &parameters [{name: FILE}, {name: DATABASE, default: ""}]
      phases: [{name: backup, group: postgresql, role: primary, tasks: [backup]}]
    - name: restore
      retries: 0
      parameters: *parameters
      phases: [{name: restore, group: postgresql, role: primary, tasks: [restore]}]
