apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-env: &env
  NAME: "$(vars.name)"
  BROKERS: "$(vars.brokers)"
  CONTROLLERS: "$(vars.controllers)"
  SECURITY: "$(vars.security)"
  JVM_OPTIONS: "$(vars.jvmOptions)"
x-run: &run
  command: bash
  dns: cluster
  env: *env
  certificate: {path: "$(vars.security)"}
  files:
    - {path: kafka.sh, source: ./kafka.sh}
    - {path: Server.java, source: ./Server.java}
    - {path: Operations.java, source: ./Operations.java}
    - {path: log4j2.properties, source: ./log4j2.properties}
    - {path: extra.properties, content: "$(vars.config)\n"}
    - {path: kafka.lock, source: "./locks/kafka-$(vars.version).lock"}
    - {path: exporter.lock, source: ./locks/exporter.lock}
    - {path: java.lock, source: ./locks/java.lock}
  dependencies:
    - {client: conda, lockfile: java.lock, path: java}
    - {client: maven, lockfile: kafka.lock, path: dist}
    - {client: maven, lockfile: exporter.lock, path: exporter}
x-backup: &backup
  store: "$(vars.backupStore)"
  schedule: "$(vars.backupSchedule)"
  before: {command: bash, args: [kafka.sh, snapshot]}
  after: {command: bash, args: [kafka.sh, drop_snapshot]}
  # Indexes are preallocated, and Kafka rebuilds them.
  exclude: [/original, /classes, "*.index", "*.timeindex"]
x-server: &server
  readiness: {http: {port: metrics, path: /ready}, interval: 2s, timeout: 10s, failures: 2}
  health: {http: {port: metrics, path: /live}, grace: 10m, timeout: 10s, failures: 6}
  # A broker that is killed before it has flushed and closed its logs recovers them at its next start.
  stop: {grace: 5m}
x-operation: &operation {group: broker, goal: finish, resources: {memory: 384Mi}}
spec:
  groups:
    - {name: broker, count: $(vars.brokers), minCount: 3, decommission: leave, beforeStop: verify}
    - {name: controller, count: $(vars.controllers), fixedCount: true}
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a first member that lost its volume joins the existing quorum.
    - name: create
      group: broker
      goal: once
      run: &create {command: touch, args: [data/creates-quorum]}
      volumes: &data [{name: data, size: $(vars.disk), path: data, backup: *backup}]
    - <<: *server
      name: server
      group: broker
      run:
        <<: *run
        args: [kafka.sh, serve]
        rlimits: {nofile: 1048576}
        env:
          <<: *env
          MEMORY: "$(vars.memory)"
          OUTSIDE_HOST: "$(vars.outsideHost)"
          OUTSIDE_PORT: "$(vars.outsidePort)"
          PASSWORD: {secretRef: "$(vars.name)-password"}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: kafka, servicePort: 9092}
        - {name: controller, servicePort: 9093}
        - {name: internal, servicePort: 9094}
        - {name: secure, servicePort: 9095}
        - {name: quorum, servicePort: 9090}
        - {name: replication, servicePort: 9091}
        - {name: outside}
        - {name: metrics, servicePort: 9404}
      volumes: *data
    - {<<: *operation, name: leave, run: {<<: *run, args: [kafka.sh, leave]}}
    - <<: *operation
      name: verify
      run: {command: bash, args: [kafka.sh, verify], dns: cluster, env: *env, files: [{path: kafka.sh, source: ./kafka.sh}]}
      resources: {memory: 32Mi}
    # Serves both manual plans, because 50 brokers can have only five tasks each.
    - {<<: *operation, name: operate, run: {<<: *run, args: [kafka.sh, operate, "$(vars.version)"]}}
    - name: create-quorum
      group: controller
      goal: once
      run: *create
      volumes: &metadata [{name: metadata, size: $(vars.controllerDisk), path: data, backup: *backup}]
    - <<: *server
      name: controller
      group: controller
      run: {<<: *run, args: [kafka.sh, serve], env: {<<: *env, MEMORY: "$(vars.controllerMemory)"}}
      resources: {cpus: 0.5, memory: $(vars.controllerMemory)}
      ports:
        - {name: controller, servicePort: 9093}
        - {name: quorum, servicePort: 9090}
        - {name: metrics, servicePort: 9404}
      volumes: *metadata
  plans:
    - name: deploy
      phases:
        - {name: quorum, group: controller, tasks: [create-quorum, controller], strategy: parallel}
        - {name: create, group: broker, only: [0], tasks: [create]}
        - {name: start, group: broker, tasks: [server], strategy: parallel}
    - name: update
      phases:
        - {name: quorum, group: controller, tasks: [controller]}
        - {name: roll, group: broker, tasks: [server]}
    - name: recover
      strategy: parallel
      phases:
        - {name: quorum, group: controller, tasks: [controller], strategy: parallel}
        - {name: rejoin, group: broker, tasks: [server], strategy: parallel}
    - name: drain
      parameters: [{name: KEEP}]
      phases: [{name: reassign, group: broker, only: [0], tasks: [operate]}]
    - name: finalize
      phases: [{name: features, group: broker, only: [0], tasks: [operate]}]
