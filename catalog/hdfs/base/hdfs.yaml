apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: bash
  dns: cluster
  files:
    - {path: hdfs.sh, source: ./hdfs.sh}
    - {path: ZoneMapping.java, source: ./ZoneMapping.java}
    - {path: conf/log4j.properties, source: ./log4j.properties}
    - {path: extra.properties, content: "$(vars.config)\n"}
    - {path: hdfs.lock, source: "./locks/hdfs-$(vars.version).lock"}
    - {path: java.lock, source: ./locks/java.lock}
  dependencies:
    - {client: conda, lockfile: java.lock, path: java}
    - {client: maven, lockfile: hdfs.lock, path: dist}
  rlimits: {nofile: 65536}
x-env: &env
  NAME: "$(vars.name)"
  NAME_NODES: "$(vars.nameNodes)"
  JOURNAL_NODES: "$(vars.journalNodes)"
  ZOOKEEPER: "$(vars.zookeeper)"
  REPLICATION: "$(vars.replication)"
  JVM_OPTIONS: "$(vars.jvmOptions)"
x-readiness: &readiness {command: {command: bash, args: [hdfs.sh, ready]}, interval: 5s, timeout: 10s, failures: 2}
# A NameNode with an empty volume serves nothing until it has copied an image.
x-health: &health {grace: 1h, timeout: 10s, failures: 12}
spec:
  groups:
    - {name: journal, count: $(vars.journalNodes), fixedCount: true}
    - {name: name, count: $(vars.nameNodes), fixedCount: true, beforeStop: step-down}
    - {name: data, count: $(vars.dataNodes), minCount: $(vars.replication), decommission: leave}
  minHealthyTime: 100ms
  tasks:
    - name: journalnode
      group: journal
      run: {<<: *run, args: [hdfs.sh, journalnode], env: {<<: *env, MEMORY: "$(vars.memory)"}}
      resources: {cpus: 0.1, memory: $(vars.memory)}
      ports: [{name: journal, servicePort: 8485}, {name: journal-http, servicePort: 8480}]
      volumes: [{name: edits, size: $(vars.metadataDisk), path: data}]
      readiness: *readiness
      health: {<<: *health, http: {port: journal-http, path: /static/rack}}
    # Only deploy runs this, so a NameNode that lost its volume never formats.
    - name: create
      group: name
      goal: once
      run: {command: touch, args: [data/may-format]}
      volumes: &image [{name: image, size: $(vars.metadataDisk), path: data}]
    - name: namenode
      group: name
      run: {<<: *run, args: [hdfs.sh, namenode], env: {<<: *env, MEMORY: "$(vars.nameMemory)"}}
      resources: {cpus: $(vars.cpus), memory: $(vars.nameMemory)}
      ports:
        - {name: rpc, servicePort: 8020}
        - {name: http, servicePort: 9870}
        - {name: zkfc, servicePort: 8019}
      volumes: *image
      readiness: *readiness
      health: {<<: *health, http: {port: http, path: /static/rack}}
    - name: step-down
      group: name
      goal: finish
      run: {<<: *run, args: [hdfs.sh, step-down], env: *env}
      resources: {cpus: 0.1, memory: 256Mi}
    - name: datanode
      group: data
      run: {<<: *run, args: [hdfs.sh, datanode], env: {<<: *env, MEMORY: "$(vars.memory)"}}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: data, servicePort: 9866}
        - {name: data-ipc, servicePort: 9867}
        - {name: data-http, servicePort: 9864}
      volumes: [{name: blocks, size: $(vars.disk), path: data}]
      readiness: *readiness
      health: {<<: *health, http: {port: data-http, path: /static/rack}}
    - name: leave
      group: data
      goal: finish
      run: {<<: *run, args: [hdfs.sh, leave], env: *env}
      resources: {cpus: 0.1, memory: 64Mi}
  plans:
    # The groups start together, because each needs the others to become ready.
    - name: deploy
      strategy: parallel
      phases:
        - &journal {name: journal, group: journal, tasks: [journalnode], strategy: parallel}
        - {name: name, group: name, tasks: [create, namenode], strategy: parallel}
        - &data {name: data, group: data, tasks: [datanode], strategy: parallel}
    - name: update
      phases:
        - {name: journal, group: journal, tasks: [journalnode]}
        - {name: name, group: name, tasks: [namenode]}
        - {name: data, group: data, tasks: [datanode]}
    - name: recover
      strategy: parallel
      phases:
        - *journal
        - {name: name, group: name, tasks: [namenode], strategy: parallel}
        - *data
