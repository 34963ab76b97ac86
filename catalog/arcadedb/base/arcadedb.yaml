apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups:
    - name: server
      count: $(vars.replicas)
      fixedCount: true
      primary: {}
  minHealthyTime: 100ms
  restart: {backoff: {max: 30s}}
  tasks:
    - name: server
      group: server
      run:
        command: bash
        args: [start.sh]
        dns: cluster
        certificate: {path: tls}
        env:
          NAME: "$(vars.name)"
          REPLICAS: "$(vars.replicas)"
          DATABASE: "$(vars.database)"
          TLS: "$(vars.tls)"
          MEMORY: "$(vars.memory)"
          JVM_OPTIONS: "$(vars.jvmOptions)"
          PASSWORD: {secretRef: "$(vars.name)-password"}
          REPLICATION_SECRET: {secretRef: "$(vars.name)-replication"}
        files:
          - {path: start.sh, source: ./start.sh}
          - {path: role.sh, source: ./role.sh}
          - {path: Server.java, source: ./src/Server.java}
          - {path: Replication.java, source: ./src/Replication.java}
          - {path: Member.java, source: ./src/Member.java}
          - {path: Listener.java, source: ./src/Listener.java}
          - {path: java.lock, source: ./java.lock}
          - {path: arcadedb.lock, source: ./arcadedb.lock}
        dependencies:
          - {client: conda, lockfile: java.lock, path: java}
          - {client: maven, lockfile: arcadedb.lock, path: lib}
      ports:
        - {name: http, servicePort: 2480}
        - {name: replication, servicePort: 2424}
        - {name: status, servicePort: 2481}
      resources:
        cpus: $(vars.cpus)
        memory: $(vars.memory)
      volumes:
        - name: data
          path: data
          size: $(vars.disk)
      health: {http: {port: status, path: /status}, timeout: 5s, failures: 6, grace: 5m}
      readiness: {http: {port: status, path: /ready}, interval: 1s}
      roleCheck: {command: bash, args: [role.sh]}
      stop: {grace: 20s}
  plans:
    - name: deploy
      phases: [{name: servers, group: server, tasks: [server], strategy: parallel}]
