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
    - {path: conf/log4j.properties, source: ./log4j.properties}
    - {path: extra.properties, content: "$(vars.config)\n"}
    - {path: hdfs.lock, source: "./locks/hdfs-$(vars.version).lock"}
  dependencies: [{client: maven, lockfile: hdfs.lock, path: dist}]
  rlimits: {nofile: 65536}
x-env: &env
  NAME: "$(vars.name)"
  NAME_NODES: "$(vars.nameNodes)"
  JOURNAL_NODES: "$(vars.journalNodes)"
  ZOOKEEPER: "$(vars.zookeeper)"
  REPLICATION: "$(vars.replication)"
  JVM_OPTIONS: "$(vars.jvmOptions)"
x-readiness: &readiness {command: {command: bash, args: [hdfs.sh, ready]}, interval: 5s, timeout: 10s, failures: 2}
spec:
  groups:
    - {name: journal, count: $(vars.journalNodes), fixedCount: true}
    - {name: name, count: $(vars.nameNodes), fixedCount: true}
    - {name: data, count: $(vars.dataNodes)}
  minHealthyTime: 100ms
  tasks:
    - name: journalnode
      group: journal
      run: {<<: *run, args: [hdfs.sh, journalnode], env: {<<: *env, MEMORY: "$(vars.memory)"}}
      resources: {cpus: 0.1, memory: $(vars.memory)}
      ports: [{name: journal, servicePort: 8485}, {name: journal-http, servicePort: 8480}]
      volumes: [{name: edits, size: $(vars.metadataDisk), path: data}]
      readiness: *readiness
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
