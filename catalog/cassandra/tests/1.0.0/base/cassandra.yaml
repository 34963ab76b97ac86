apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
x-run: &run
  command: python3
  env:
    NAME: "$(vars.name)"
    MEMORY: "$(vars.memory)"
    RING_DELAY: "$(vars.ringDelaySeconds)"
    JVM_OPTIONS: "$(vars.jvmOptions)"
  files:
    - {path: node.py, source: ./node.py}
    - {path: cql.py, source: ./cql.py}
    - {path: modules.options, source: ./modules.options}
    - {path: logback.xml, source: ./logback.xml}
    - {path: extra.yaml, content: "$(vars.config)\n"}
    - {path: cassandra.lock, source: "./locks/cassandra-$(vars.version).lock"}
  dependencies: [{client: maven, lockfile: cassandra.lock, path: dist}]
x-nodetool: &nodetool
  group: node
  goal: finish
  peers: ["node:jmx", "node:cql"]
  resources: {memory: 384Mi}
spec:
  groups: [{name: node, count: $(vars.nodes), minCount: 3}]
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a node-0 that lost its volume does not start a second ring.
    - name: create
      group: node
      goal: once
      run: {command: touch, args: [data/seed]}
      volumes: &volumes [{name: data, size: $(vars.disk), path: data}]
    - name: server
      group: node
      run: {<<: *run, args: [node.py, serve], rlimits: {nofile: 1048576}}
      peers: ["node:storage", "node:cql"]
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: cql, servicePort: 9042}, {name: storage}, {name: jmx}]
      volumes: *volumes
      readiness:
        # Probes are frequent during startup, so Python starts only once the port is open.
        command: {command: bash, args: [-c, ': <"/dev/tcp/${HOST}/${PORT_CQL}" && exec python3 node.py ready']}
        interval: 5s
        timeout: 20s
        failures: 2
      # On SIGTERM, Cassandra announces its shutdown and flushes.
      stop: {grace: 2m}
    - {<<: *nodetool, name: retire, goal: once, run: {<<: *run, args: [node.py, retire]}}
    - <<: *nodetool
      name: repair
      run: {<<: *run, args: [node.py, nodetool, repair, --full, --partitioner-range, --ignore-unreplicated-keyspaces]}
    - {<<: *nodetool, name: cleanup, run: {<<: *run, args: [node.py, nodetool, cleanup]}}
    - {<<: *nodetool, name: decommission, run: {<<: *run, args: [node.py, decommission]}}
    # Only this task has NODES, so scaling reruns it and does not restart the servers.
    - <<: *nodetool
      name: verify
      run: {<<: *run, args: [node.py, verify], env: {NODES: "$(vars.nodes)"}}
      resources: {memory: 128Mi}
  plans:
    - name: deploy
      phases:
        - {name: create, group: node, only: [0], tasks: [create]}
        - {name: join, group: node, tasks: [server]}
    - name: update
      phases:
        - {name: roll, group: node, tasks: [server]}
        - {name: verify, group: node, only: [0], tasks: [verify]}
    - name: recover
      phases: [{name: replace, group: node, tasks: [server, retire]}]
    - name: repair
      phases: [{name: repair, group: node, tasks: [repair]}]
    - name: cleanup
      phases: [{name: cleanup, group: node, tasks: [cleanup]}]
    - name: decommission
      parameters: [{name: KEEP}]
      phases: [{name: leave, group: node, tasks: [decommission]}]
