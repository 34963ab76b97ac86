apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups: [{name: member, count: $(vars.members), decommission: leave}]
  onTotalLoss: deploy
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a member-0 that lost its volume joins the existing cluster.
    - name: create
      group: member
      goal: once
      run: {command: touch, args: [data/creates-cluster]}
      volumes: &volumes
        - name: data
          size: $(vars.disk)
          path: data
          backup:
            store: "$(vars.backupStore)"
            schedule: "$(vars.backupSchedule)"
            dump: {command: sh, args: [etcd.sh, backup], file: backup.tar}
    - name: server
      group: member
      run:
        <<: &run
          command: sh
          dns: cluster
          env:
            NAME: "$(vars.name)"
            PEER_CERTIFICATES: "$(vars.peerCertificates)"
            QUOTA: "$(vars.quota)"
            FLAGS: "$(vars.flags)"
          certificate: {path: "$(vars.peerCertificates)"}
          files:
            - {path: etcd.sh, source: ./etcd.sh}
            - {path: ca.pem, secretRef: "$(vars.name)-ca"}
            - {path: etcd.lock, source: "./locks/etcd-$(vars.version).lock"}
          dependencies: [{client: conda, lockfile: etcd.lock, path: dist}]
        args: [etcd.sh, serve]
        # A learner passes /health, but rejects most requests.
        postStart: {command: sh, args: [etcd.sh, promote]}
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: client, servicePort: 2379}
        - {name: peer, servicePort: 2380}
        - {name: metrics, servicePort: 2381}
      volumes: *volumes
      readiness: {http: {port: metrics, path: /health}, interval: 2s}
      # Neither an alarm nor the lack of a quorum is a reason to restart.
      health:
        http: {port: metrics, path: "/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT"}
        grace: 30m
        timeout: 5s
        failures: 6
      stop: {grace: 30s}
    # Also installs a new version on the member's node while the old one still serves.
    - name: check-version
      group: member
      goal: finish
      run: {<<: *run, args: [etcd.sh, check-version]}
    - name: leave
      group: member
      goal: finish
      run: {<<: *run, args: [etcd.sh, leave]}
  plans:
    # In parallel, because a member on a kept volume is not ready without a quorum.
    - name: deploy
      phases:
        - {name: create, group: member, only: [0], tasks: [create]}
        - {name: start, group: member, tasks: [server], strategy: parallel}
    - name: update
      phases: [{name: roll, group: member, tasks: [check-version, server]}]
    - name: recover
      phases: [{name: rejoin, group: member, tasks: [server], strategy: parallel}]
