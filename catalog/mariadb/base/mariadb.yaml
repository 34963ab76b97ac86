apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups: [{name: server, count: $(vars.replicas), minCount: 3, primary: {}}]
  minHealthyTime: 100ms
  restart: {backoff: {max: 30s}}
  tasks:
    - name: server
      group: server
      run:
        command: sh
        args: [mariadb.sh, serve]
        dns: cluster
        certificate: {path: tls}
        env:
          NAME: "$(vars.name)"
          REPLICAS: "$(vars.replicas)"
          DATABASE: "$(vars.database)"
          REQUIRE_TLS: "$(vars.requireTls)"
          GALERA_OPTIONS: "$(vars.galeraOptions)"
          MEMORY: "$(vars.memory)"
          PASSWORD: {secretRef: "$(vars.name)-password"}
          ROOT_PASSWORD: {secretRef: "$(vars.name)-root-password"}
        files:
          - {path: mariadb.sh, source: ./mariadb.sh}
          - {path: role.sh, source: ./role.sh}
          - {path: member.py, source: ./member.py}
          - {path: initialize.sql, source: ./initialize.sql}
          - {path: extra.cnf, content: "$(vars.config)\n"}
          - {path: ca.pem, secretRef: "$(vars.name)-ca"}
          - {path: root-ca.pem, secretRef: "$(vars.name)-root-ca"}
          - {path: mariadb.lock, source: "./locks/mariadb-$(vars.version).lock"}
          - {path: python.lock, source: ./locks/python.lock}
          - {path: pymysql.lock, source: ./locks/pymysql.lock}
        dependencies:
          - {client: debian, lockfile: mariadb.lock, path: debian}
          - {client: conda, lockfile: python.lock, path: python}
          - {client: pip, lockfile: pymysql.lock, path: lib}
      ports:
        - {name: sql, servicePort: 3306}
        - {name: metrics, servicePort: 9104}
        - {name: galera}
        - {name: ist}
        - {name: sst}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      volumes:
        - name: data
          path: data
          size: $(vars.disk)
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            role: primary
            dump: {command: sh, args: [mariadb.sh, backup], file: backup.mbstream}
      # member.py answers this check, and itself restarts a server that stops answering.
      health: {http: {port: metrics, path: /status}, timeout: 5s, failures: 6, grace: 2m}
      readiness: {http: {port: metrics, path: /ready}, interval: 1s}
      roleCheck: {command: bash, args: [role.sh]}
      stop: {grace: 2m}
  plans:
    # In parallel, because the members compare their data before one of them starts.
    - name: deploy
      phases: [{name: servers, group: server, tasks: [server], strategy: parallel}]
