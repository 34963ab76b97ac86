apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: sh
  env: &env
    PASSWORD: {secretRef: "$(vars.name)-password"}
    INTERNAL: {secretRef: "$(vars.name)-internal"}
    TLS: "$(vars.tls)"
  certificate: {path: "$(vars.tls)"}
  files:
    - &common {path: common.sh, source: ./common.sh}
    - &script {path: valkey.sh, source: ./valkey.sh}
    - &lock {path: valkey.lock, source: "./locks/valkey-$(vars.version).lock"}
  dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
spec:
  groups:
    - name: valkey
      count: $(vars.replicas)
      primary: {failOverAfter: $(vars.failOverAfter), catchUp: catch-up}
  minHealthyTime: 1s
  tasks:
    - name: server
      group: valkey
      run:
        <<: *run
        args: [valkey.sh, serve]
        env: {<<: *env, MAX_MEMORY: "$(vars.maxMemory)", APPEND_FSYNC: "$(vars.appendFsync)"}
        files: [*common, *script, *lock, {path: cli.sh, source: ./cli.sh}, {path: extra.conf, content: "$(vars.config)\n"}]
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
            dump: {command: sh, args: [valkey.sh, dump], file: kelson-backup.rdb}
      readiness: {command: {command: sh, args: [valkey.sh, ready]}, interval: 2s}
      health: {command: {command: sh, args: [valkey.sh, alive]}, timeout: 10s, failures: 6, grace: 5m}
      stop: {grace: 30s}
    - {name: backup, group: valkey, goal: finish, run: {<<: *run, args: [valkey.sh, backup]}}
    - name: restore
      group: valkey
      goal: finish
      run: {<<: *run, args: [valkey.sh, restore]}
      resources: {memory: $(vars.memory)}
      ports: [{name: restore}]
    - name: catch-up
      group: valkey
      goal: finish
      run: {<<: *run, args: [valkey.sh, catch-up]}
      resources: {cpus: 0.05, memory: 64Mi}
  plans:
    - name: update
      phases:
        - {name: servers, group: valkey, tasks: [server], strategy: $(vars.updateStrategy)}
    - name: recover
      phases:
        - {name: promote, group: valkey, promote: true, tasks: [server]}
        - {name: copy, group: valkey, tasks: [server]}
    - name: backup
      parameters: [{name: FILE}]
      phases:
        - {name: backup, group: valkey, role: primary, tasks: [backup]}
    - name: restore
      retries: 0
      parameters: [{name: FILE}]
      phases:
        - {name: restore, group: valkey, role: primary, tasks: [restore]}
