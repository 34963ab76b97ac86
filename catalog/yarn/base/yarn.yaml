apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle:
    prune: confirm
    dependsOn: [{kind: Stateful, name: $(vars.hdfs)}]
x-run: &run
  command: bash
  dns: cluster
  files:
    - {path: yarn.sh, source: ./yarn.sh}
    - {path: log4j.properties, source: ./log4j.properties}
    - {path: extra.properties, content: "$(vars.config)\n"}
    - {path: yarn.lock, source: "./locks/yarn-$(vars.version).lock"}
    - {path: java.lock, source: ./locks/java.lock}
  dependencies:
    - {client: conda, lockfile: java.lock, path: java}
    - {client: maven, lockfile: yarn.lock, path: dist}
  rlimits: {nofile: 65536}
  env:
    NAME: "$(vars.name)"
    HDFS: "$(vars.hdfs)"
    MEMORY: "$(vars.memory)"
    CONTAINER_MEMORY: "$(vars.containerMemory)"
    MANAGER_MEMORY: "$(vars.managerMemory)"
    JVM_OPTIONS: "$(vars.jvmOptions)"
    REST_SUBMISSIONS: "$(vars.restSubmissions)"
x-health: &health {grace: 30m, timeout: 10s, failures: 12}
spec:
  groups:
    - {name: manager, count: 1}
    - {name: history, count: 1}
    - {name: node, count: $(vars.nodeManagers)}
  minHealthyTime: 100ms
  tasks:
    - name: resourcemanager
      group: manager
      run: {<<: *run, args: [yarn.sh, resourcemanager]}
      resources: {cpus: 0.1, memory: $(vars.managerMemory)}
      ports:
        - {name: scheduler, servicePort: 8030}
        - {name: tracker, servicePort: 8031}
        - {name: client, servicePort: 8032}
        - {name: admin, servicePort: 8033}
        - {name: http, servicePort: 8088}
      readiness: {tcp: {port: client}}
      health: {<<: *health, http: {port: http, path: "/jmx?qry=java.lang:type=Compilation"}}
    - name: historyserver
      group: history
      run: {<<: *run, args: [yarn.sh, historyserver]}
      resources: {cpus: 0.1, memory: $(vars.managerMemory)}
      ports:
        - {name: history, servicePort: 10020}
        - {name: history-admin}
        - {name: history-http, servicePort: 19888}
      readiness: {tcp: {port: history}}
      health: {<<: *health, http: {port: history-http, path: "/jmx?qry=java.lang:type=Compilation"}}
    - name: nodemanager
      group: node
      run: {<<: *run, args: [yarn.sh, nodemanager]}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: node}, {name: localizer}, {name: shuffle}, {name: node-http}]
      volumes: [{name: scratch, size: $(vars.disk), path: data}]
      readiness: {tcp: {port: node-http}}
      health: {<<: *health, http: {port: node-http, path: "/jmx?qry=java.lang:type=Compilation"}}
  plans:
    - name: deploy
      strategy: parallel
      phases:
        - {name: manager, group: manager, tasks: [resourcemanager]}
        - {name: history, group: history, tasks: [historyserver]}
        - {name: node, group: node, tasks: [nodemanager], strategy: parallel}
    - name: update
      phases:
        - {name: manager, group: manager, tasks: [resourcemanager]}
        - {name: history, group: history, tasks: [historyserver]}
        - {name: node, group: node, tasks: [nodemanager]}
