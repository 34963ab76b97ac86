apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: python/bin/python3
  env:
    NAME: "$(vars.name)"
    MEMORY: "$(vars.memory)"
    RING_DELAY: "$(vars.ringDelaySeconds)"
    REPAIR_INTERVAL: "$(vars.repairInterval)"
    JVM_OPTIONS: "$(vars.jvmOptions)"
    RACKS: "$(vars.racks)"
    TLS: "$(vars.tls)"
    AUTHENTICATION: "$(vars.authentication)"
    PASSWORD: {secretRef: "$(vars.name)-password"}
  files:
    - {path: node.py, source: ./node.py}
    - {path: repairs.py, source: ./repairs.py}
    - {path: snapshots.py, source: ./snapshots.py}
    - {path: Daemon.java, source: ./Daemon.java}
    - {path: modules.options, source: ./modules.options}
    - {path: logback.xml, source: ./logback.xml}
    - {path: extra.yaml, content: "$(vars.config)\n"}
    - {path: cassandra.lock, source: "./locks/cassandra-$(vars.version).lock"}
    - {path: exporter.lock, source: ./locks/exporter.lock}
    - {path: java.lock, source: ./locks/java.lock}
    - {path: python.lock, source: ./locks/python.lock}
  dependencies:
    - {client: conda, lockfile: java.lock, path: java}
    - {client: conda, lockfile: python.lock, path: python}
    - {client: maven, lockfile: cassandra.lock, path: dist}
    - {client: maven, lockfile: exporter.lock, path: exporter}
x-nodetool: &nodetool
  group: node
  goal: finish
  peers: ["node:jmx", "node:metrics"]
  resources: {memory: 384Mi}
spec:
  groups: [{name: node, count: $(vars.nodes), minCount: 3, decommission: leave}]
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a node-0 that lost its volume does not start a second ring.
    - name: create
      group: node
      goal: once
      run: {command: touch, args: [data/seed]}
      volumes: &volumes
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            before: {command: python/bin/python3, args: [node.py, snapshot]}
            after: {command: python/bin/python3, args: [node.py, drop_snapshot]}
            exclude: [/original, /classes, /hints, /saved_caches]
    - name: server
      group: node
      run: {<<: *run, args: [node.py, serve], rlimits: {nofile: 1048576}, certificate: {path: "$(vars.tls)"}}
      peers: ["node:storage", "node:metrics"]
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: cql, servicePort: 9042}, {name: storage}, {name: jmx}, {name: metrics, servicePort: 9404}]
      volumes: *volumes
      readiness: {http: {port: metrics, path: /ready}, interval: 3s, timeout: 20s, failures: 2}
      health: {http: {port: metrics, path: /live}, grace: 10m, timeout: 20s, failures: 6}
      # On SIGTERM, Cassandra announces its shutdown and flushes.
      stop: {grace: 2m}
    - {<<: *nodetool, name: retire, goal: once, run: {<<: *run, args: [node.py, retire]}}
    - <<: *nodetool
      name: repair
      run: {<<: *run, args: [node.py, nodetool, repair, --full, --partitioner-range, --ignore-unreplicated-keyspaces]}
    - {<<: *nodetool, name: cleanup, run: {<<: *run, args: [node.py, nodetool, cleanup]}}
    - {<<: *nodetool, name: decommission, run: {<<: *run, args: [node.py, decommission]}}
    - {<<: *nodetool, name: leave, run: {<<: *run, args: [node.py, leave]}}
  plans:
    - name: deploy
      phases:
        - {name: create, group: node, only: [0], tasks: [create]}
        - {name: join, group: node, tasks: [server]}
    - name: update
      phases: [{name: roll, group: node, tasks: [server]}]
    - name: recover
      phases: [{name: replace, group: node, tasks: [server, retire]}]
    - name: repair
      phases: [{name: repair, group: node, tasks: [repair]}]
    - name: cleanup
      phases: [{name: cleanup, group: node, tasks: [cleanup]}]
    - name: decommission
      parameters: [{name: KEEP}]
      phases: [{name: leave, group: node, tasks: [decommission]}]
