apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: bash
  dns: cluster
  env:
    NAME: "$(vars.name)"
    BROKERS: "$(vars.brokers)"
    MEMORY: "$(vars.memory)"
    JVM_OPTIONS: "$(vars.jvmOptions)"
  files:
    - {path: kafka.sh, source: ./kafka.sh}
    - {path: in-sync.awk, source: ./in-sync.awk}
    - {path: log4j2.properties, source: ./log4j2.properties}
    - {path: extra.properties, content: "$(vars.config)\n"}
    - {path: kafka.lock, source: "./locks/kafka-$(vars.version).lock"}
  dependencies: [{client: maven, lockfile: kafka.lock, path: dist}]
spec:
  groups: [{name: broker, count: $(vars.brokers), minCount: 3}]
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a broker-0 that lost its volume joins the existing quorum.
    - name: create
      group: broker
      goal: once
      run: {command: touch, args: [data/creates-quorum]}
      volumes: &volumes [{name: data, size: $(vars.disk), path: data}]
    - name: server
      group: broker
      run: {<<: *run, args: [kafka.sh, serve], rlimits: {nofile: 1048576}}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: kafka, servicePort: 9092}
        - {name: controller, servicePort: 9093}
        - {name: internal, servicePort: 9094}
      volumes: *volumes
      readiness: {command: {command: bash, args: [kafka.sh, ready]}, interval: 2s, timeout: 10s, failures: 2}
      # The last broker to stop has no quorum for a controlled shutdown, and uses all of this.
      stop: {grace: 15s}
    - name: drain
      group: broker
      goal: finish
      run: {<<: *run, args: [kafka.sh, drain]}
      resources: {memory: 384Mi}
    # Reruns whenever BROKERS changes.
    - name: verify
      group: broker
      goal: finish
      run: {<<: *run, args: [kafka.sh, verify]}
      resources: {memory: 384Mi}
    - name: finalize
      group: broker
      goal: finish
      run: {<<: *run, args: [kafka.sh, finalize, "$(vars.version)"]}
      resources: {memory: 384Mi}
  plans:
    - name: deploy
      phases:
        - {name: create, group: broker, only: [0], tasks: [create]}
        - {name: start, group: broker, tasks: [server], strategy: parallel}
    - name: update
      phases:
        - {name: roll, group: broker, tasks: [server]}
        - {name: verify, group: broker, only: [0], tasks: [verify]}
    - name: recover
      phases: [{name: rejoin, group: broker, tasks: [server], strategy: parallel}]
    - name: drain
      parameters: [{name: KEEP}]
      phases: [{name: reassign, group: broker, only: [0], tasks: [drain]}]
    - name: finalize
      phases: [{name: features, group: broker, only: [0], tasks: [finalize]}]
