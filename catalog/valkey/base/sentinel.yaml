apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: bash
  dns: cluster
  env: &env
    PASSWORD: {secretRef: "$(vars.name)-password"}
    INTERNAL: {secretRef: "$(vars.name)-internal"}
    NAME: "$(vars.name)"
    FAIL_OVER_AFTER: "$(vars.failOverAfter)"
    TLS: "$(vars.tls)"
  certificate: {path: "$(vars.tls)"}
  files:
    - &common {path: common.sh, source: ./common.sh}
    - &script {path: sentinel.sh, source: ./sentinel.sh}
    - &sessions {path: sessions.sh, source: ./sessions.sh}
    - &lock {path: valkey.lock, source: "./locks/valkey-$(vars.version).lock"}
  dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
spec:
  groups:
    - {name: valkey, count: $(vars.replicas), primary: {switchover: switchover}}
    - {name: sentinel, count: 3}
  minHealthyTime: 1s
  tasks:
    - name: server
      group: valkey
      run:
        <<: *run
        args: [sentinel.sh, serve]
        sandbox: isolated
        env: {<<: *env, MAX_MEMORY: "$(vars.maxMemory)", APPEND_FSYNC: "$(vars.appendFsync)"}
        files:
          - *common
          - *script
          - *sessions
          - *lock
          - {path: cli.sh, source: ./cli.sh}
          - {path: role.sh, source: ./role.sh}
          - {path: extra.conf, content: "$(vars.config)\n"}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: valkey, servicePort: 6379}]
      volumes:
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            role: primary
            dump: {command: bash, args: [sentinel.sh, dump], file: kelson-backup.rdb}
      readiness: {command: {command: bash, args: [sentinel.sh, ready]}, interval: 2s}
      health: &alive {command: {command: bash, args: [sentinel.sh, alive]}, timeout: 10s, failures: 6, grace: 5m}
      roleCheck: {command: bash, args: [sentinel.sh, role], interval: 250ms, timeout: 8s}
      stop: {grace: 30s, drain: 0s, preStop: {command: bash, args: [sentinel.sh, hand-over]}}
      # Launches one member at a time, so that the preferences see the others.
      peers: ["valkey:valkey"]
      placement:
        constraints: &apart [{attribute: machine, unique: true}]
        preferences: [&spread {attribute: "$(vars.spreadBy)", without: "Stateful/$(vars.name)"}]
    - {name: backup, group: valkey, goal: finish, run: {<<: *run, args: [sentinel.sh, backup]}}
    - name: restore
      group: valkey
      goal: finish
      run: {<<: *run, args: [sentinel.sh, restore]}
      resources: {memory: $(vars.memory)}
      ports: [{name: restore}]
    - name: switchover
      group: valkey
      goal: finish
      run: {<<: *run, args: [sentinel.sh, switchover], sandbox: isolated}
      resources: &small {cpus: 0.1, memory: 64Mi}
    - name: sentinel
      group: sentinel
      run: {<<: *run, args: [sentinel.sh, sentinel], sandbox: isolated, certificate: {path: "$(vars.tls)", signal: SIGHUP}}
      # A Sentinel that gets no CPU for 2 s distrusts its clock, and starts no failover for 30 s.
      resources: {cpus: 0.25, memory: 64Mi}
      ports: [{name: sentinel, servicePort: 26379}]
      volumes: [{name: state, size: 1Mi, path: state}]
      readiness: {command: {command: bash, args: [sentinel.sh, sentinel-ready]}, interval: 5s, timeout: 5s}
      health: *alive
      # It may be leading a failover.
      stop: {drain: 0s, preStop: {command: bash, args: [sentinel.sh, settle]}}
      peers: ["sentinel:sentinel"]
      # `without` counts the servers too, so the Sentinels spread by following them.
      placement:
        strategy: pack
        constraints: *apart
        preferences: [{attribute: machine, with: "Stateful/$(vars.name)"}, *spread]
    - name: passwords
      group: sentinel
      goal: finish
      run: {<<: *run, args: [sentinel.sh, passwords, "$(vars.updateStrategy)"], sandbox: isolated}
      resources: *small
  plans:
    # On kept volumes, no member is ready before the primary and two Sentinels run.
    - name: deploy
      strategy: parallel
      phases: &start
        - {name: servers, group: valkey, tasks: [server], strategy: parallel}
        - {name: sentinels, group: sentinel, tasks: [sentinel], strategy: parallel}
    - {name: recover, strategy: parallel, phases: *start}
    - name: update
      strategy: $(vars.updateStrategy)
      phases:
        - {name: passwords, group: sentinel, only: [0], tasks: [passwords]}
        - {name: servers, group: valkey, tasks: [server], strategy: $(vars.updateStrategy)}
        - {name: sentinels, group: sentinel, tasks: [sentinel], strategy: $(vars.updateStrategy)}
    - name: backup
      parameters: [{name: FILE}]
      phases:
        - {name: backup, group: valkey, role: primary, tasks: [backup]}
    - name: restore
      retries: 0
      parameters: [{name: FILE}]
      phases:
        - {name: restore, group: valkey, role: primary, tasks: [restore]}
