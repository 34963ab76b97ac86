apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups: [{name: server, count: $(vars.replicas), fixedCount: true}]
  minHealthyTime: 100ms
  onTotalLoss: deploy
  restart: {backoff: {max: 30s}}
  tasks:
    # A server without this file joins a running one, so only one cluster is ever created.
    - name: create
      group: server
      goal: once
      run: {command: sh, args: [-c, 'test "${ORDINAL}" != 0 || { touch data/member && sync data/; }']}
      volumes: &volumes [{name: data, path: data, size: $(vars.disk)}]
    - name: server
      group: server
      run:
        command: sh
        args: [rabbitmq.sh, serve]
        dns: cluster
        certificate: {path: tls}
        rlimits: {nofile: 65536}
        env:
          NAME: "$(vars.name)"
          REPLICAS: "$(vars.replicas)"
          QUEUE_TYPE: "$(vars.queueType)"
          TLS: "$(vars.tls)"
          MEMORY: "$(vars.memory)"
          PLUGINS: "$(vars.plugins)"
          RABBITMQ_DEFAULT_PASS: {secretRef: "$(vars.name)-password"}
        files:
          - {path: rabbitmq.sh, source: ./rabbitmq.sh}
          - {path: kelson_member.erl, source: ./kelson_member.erl}
          - {path: kelson_epmd.erl, source: ./kelson_epmd.erl}
          - {path: extra.conf, content: "$(vars.config)\n"}
          - {path: .erlang.cookie, secretRef: "$(vars.name)-cookie"}
          - {path: rabbitmq.lock, source: "./locks/rabbitmq-$(vars.version).lock"}
        dependencies: [{client: conda, lockfile: rabbitmq.lock, path: env}]
      ports:
        - {name: amqp, servicePort: 5671}
        - {name: management, servicePort: 15671}
        - {name: metrics, servicePort: 15692}
        - {name: cluster, servicePort: 25672}
        - {name: status}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      volumes: *volumes
      health: {http: {port: status, path: /live}, timeout: 5s, failures: 6, grace: 5m}
      readiness: {http: {port: status, path: /ready}, interval: 2s, timeout: 3s, failures: 2}
      stop: {grace: 1m}
  plans:
    - name: deploy
      phases: [{name: servers, group: server, tasks: [create, server], strategy: parallel}]
    - name: recover
      phases: [{name: servers, group: server, tasks: [server], strategy: parallel}]
