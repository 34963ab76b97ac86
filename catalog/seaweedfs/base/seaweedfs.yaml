apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups:
    - {name: volume, count: $(vars.servers), minCount: $(vars.copies), decommission: evacuate}
    # Masters learn their state from the volume servers, so they need no volume.
    - {name: master, count: 1, fixedCount: true}
    - {name: gateway, count: 1}
    - {name: repair, count: 1}
  minHealthyTime: 100ms
  restart: {backoff: {max: 30s}}
  tasks:
    - name: volume
      group: volume
      run: &run
        command: bash
        args: [seaweedfs.sh, volume]
        dns: cluster
        # The servers have Unix sockets without authentication in /tmp.
        sandbox: isolated
        env: &env
          NAME: "$(vars.name)"
          COPIES: "$(vars.copies)"
          SPREAD: "$(vars.spread)"
          MASTERS: "1"
        files:
          - {path: seaweedfs.sh, source: ./seaweedfs.sh}
          - {path: master.toml, source: ./master.toml}
          - {path: security.toml, source: ./security.toml}
          - {path: ca.pem, secretRef: "$(vars.name)-ca"}
          - {path: root-ca.pem, secretRef: "$(vars.name)-root-ca"}
          - {path: seaweedfs.lock, source: "./locks/seaweedfs-$(vars.version).lock"}
        dependencies: [{client: conda, lockfile: seaweedfs.lock, path: env}]
      resources: &resources {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: volume, servicePort: 8080}, {name: volume-rpc, servicePort: 18080}, &metrics {name: metrics, servicePort: 9327}]
      volumes:
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            # Data files are append-only, so a live copy is valid once its index is rebuilt.
            exclude: ["*.idx", "*.sdx", "*.cpd", "*.cpx"]
      readiness: {tcp: {port: volume-rpc}, interval: 2s}
      health: &health {http: {port: metrics, path: /metrics}, timeout: 5s, failures: 4, grace: 1h}
      stop: {grace: 30s}
    - name: master
      group: master
      run: {<<: *run, args: [seaweedfs.sh, master]}
      resources: {cpus: 0.1, memory: 512Mi}
      ports: [{name: master-rpc, servicePort: 19333}, *metrics]
      # Its clients wait 80 s for a hung leader, unless this check ends it first.
      health: {<<: *health, interval: 3s, failures: 3}
      stop: {grace: 5s, drain: 0s}
      readiness: {command: {command: bash, args: [seaweedfs.sh, has-leader]}, interval: 5s, timeout: 5s}
    - name: gateway
      group: gateway
      run:
        <<: *run
        args: [seaweedfs.sh, gateway]
        certificate: {path: tls, signal: SIGHUP}
        env:
          <<: *env
          TLS: "$(vars.tls)"
          S3_FLAGS: "$(vars.s3Flags)"
          AWS_ACCESS_KEY_ID: "$(vars.accessKey)"
          AWS_SECRET_ACCESS_KEY: {secretRef: "$(vars.name)-secret-key"}
      resources: *resources
      ports:
        - {name: s3, servicePort: 8333}
        - {name: s3-rpc, servicePort: 18333}
        - {name: filer, servicePort: 8888}
        - {name: filer-rpc, servicePort: 18888}
        - *metrics
      volumes:
        - name: metadata
          size: 1Gi
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            dump: {command: bash, args: [seaweedfs.sh, dump], file: names.dump}
      health: *health
      readiness: {command: {command: bash, args: [seaweedfs.sh, serves]}, interval: 3s, timeout: 5s}
    - name: repair
      group: repair
      run: {<<: *run, args: [seaweedfs.sh, repair]}
      resources: {cpus: 0.05, memory: 256Mi}
      readiness:
        command: {command: sh, args: [-c, "test -f replicated || ! echo some objects have too few copies, or the servers are in too few zones"]}
        interval: 2s
    - name: evacuate
      group: volume
      goal: finish
      run: {<<: *run, args: [seaweedfs.sh, evacuate]}
      resources: {cpus: 0.05, memory: 256Mi}
  plans:
    - name: deploy
      phases:
        - {name: masters, group: master, tasks: [master], strategy: parallel}
        - {name: volumes, group: volume, tasks: [volume], strategy: parallel}
        - {name: gateways, group: gateway, tasks: [gateway], strategy: parallel}
        - {name: repair, group: repair, tasks: [repair]}
