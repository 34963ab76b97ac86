apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups:
    - {name: server, count: $(vars.servers), fixedCount: true}
    - {name: observer, count: $(vars.observers)}
  minHealthyTime: 100ms
  tasks:
    # Without this file, a server with an empty volume does not vote until it has copied the
    # leader's data. Only deploy creates it.
    - name: create
      group: server
      goal: once
      run: {command: touch, args: [data/initialize]}
      volumes: &volumes
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            dump: {command: bash, args: [zookeeper.sh, backup], file: backup.tar}
    - name: server
      group: server
      run: &run
        command: bash
        args: [zookeeper.sh, serve]
        dns: cluster
        env:
          NAME: "$(vars.name)"
          SERVERS: "$(vars.servers)"
          MEMORY: "$(vars.memory)"
          JVM_OPTIONS: "$(vars.jvmOptions)"
          TLS: "$(vars.tls)"
          AUTHENTICATION: "$(vars.authentication)"
          PASSWORD: {secretRef: "$(vars.name)-password"}
        certificate: {path: "$(vars.tls)"}
        files:
          - {path: zookeeper.sh, source: ./zookeeper.sh}
          - {path: Server.java, source: ./Server.java}
          - {path: extra.cfg, content: "$(vars.config)\n"}
          - {path: zookeeper.lock, source: "./locks/zookeeper-$(vars.version).lock"}
          - {path: java.lock, source: ./locks/java.lock}
        dependencies:
          - {client: conda, lockfile: java.lock, path: java}
          - {client: maven, lockfile: zookeeper.lock, path: dist}
      resources: &resources {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: client, servicePort: 2181}
        - {name: quorum, servicePort: 2888}
        - {name: election, servicePort: 3888}
        - {name: metrics, servicePort: 7000}
      volumes: *volumes
      readiness: &readiness {http: {port: metrics, path: /ready}, interval: 3s, timeout: 5s, failures: 2}
      health: {http: {port: metrics, path: /live}, grace: 10m, timeout: 5s, failures: 6}
    # It copies the leader's data at each start.
    - name: observer
      group: observer
      run: *run
      resources: *resources
      ports:
        - {name: client, servicePort: 2181}
        - {name: observer-election}
        - {name: metrics, servicePort: 7000}
      readiness: *readiness
      # After a restore, it refuses to follow the older leader until it restarts.
      health: {http: {port: metrics, path: /ready}, grace: 10m, timeout: 5s, failures: 6}
  plans:
    # In parallel, because no server is ready without a quorum.
    - name: deploy
      phases:
        - {name: start, group: server, tasks: [create, server], strategy: parallel}
        - {name: observe, group: observer, tasks: [observer], strategy: parallel}
    - name: update
      phases:
        - {name: roll, group: server, tasks: [server]}
        - {name: observe, group: observer, tasks: [observer]}
    - name: recover
      phases:
        - {name: rejoin, group: server, tasks: [server], strategy: parallel}
        - {name: observe, group: observer, tasks: [observer], strategy: parallel}
