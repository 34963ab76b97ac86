apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups: [{name: server, count: $(vars.servers), fixedCount: true}]
  minHealthyTime: 100ms
  tasks:
    # Without this file, a server with an empty volume does not vote until it has copied the
    # leader's data. Only deploy creates it.
    - name: create
      group: server
      goal: once
      run: {command: touch, args: [data/initialize]}
      volumes: &volumes [{name: data, size: $(vars.disk), path: data}]
    - name: server
      group: server
      run:
        command: bash
        args: [zookeeper.sh, serve]
        dns: cluster
        env:
          NAME: "$(vars.name)"
          SERVERS: "$(vars.servers)"
          MEMORY: "$(vars.memory)"
          JVM_OPTIONS: "$(vars.jvmOptions)"
        files:
          - {path: zookeeper.sh, source: ./zookeeper.sh}
          - {path: extra.cfg, content: "$(vars.config)\n"}
          - {path: zookeeper.lock, source: "./locks/zookeeper-$(vars.version).lock"}
        dependencies: [{client: maven, lockfile: zookeeper.lock, path: dist}]
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: client, servicePort: 2181}
        - {name: quorum, servicePort: 2888}
        - {name: election, servicePort: 3888}
      volumes: *volumes
      readiness: {command: {command: bash, args: [zookeeper.sh, ready]}, interval: 3s, timeout: 5s, failures: 2}
  plans:
    # In parallel, because no server is ready without a quorum.
    - name: deploy
      phases: [{name: start, group: server, tasks: [create, server], strategy: parallel}]
    - name: update
      phases: [{name: roll, group: server, tasks: [server]}]
    - name: recover
      phases: [{name: rejoin, group: server, tasks: [server], strategy: parallel}]
