apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups: [{name: member, count: $(vars.members), fixedCount: true}]
  onTotalLoss: deploy
  minHealthyTime: 100ms
  tasks:
    # Only deploy runs this, so a member-0 that lost its volume joins the existing cluster.
    - name: create
      group: member
      goal: once
      run: {command: touch, args: [data/creates-cluster]}
      volumes: &volumes [{name: data, size: $(vars.disk), path: data}]
    - name: server
      group: member
      run: &run
        command: sh
        args: [etcd.sh, serve]
        dns: cluster
        env:
          NAME: "$(vars.name)"
          MEMBERS: "$(vars.members)"
          FLAGS: "$(vars.flags)"
        files:
          - {path: etcd.sh, source: ./etcd.sh}
          - {path: ca.pem, secretRef: "$(vars.name)-ca"}
          - {path: etcd.lock, source: "./locks/etcd-$(vars.version).lock"}
        dependencies: [{client: conda, lockfile: etcd.lock, path: dist}]
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports:
        - {name: client, servicePort: 2379}
        - {name: peer, servicePort: 2380}
        - {name: metrics}
      volumes: *volumes
      readiness: {http: {port: metrics, path: /health}, interval: 2s}
      stop: {grace: 30s}
    # Also installs a new version on the member's node while the old one still serves.
    - name: check-version
      group: member
      goal: finish
      run: {<<: *run, args: [etcd.sh, check-version]}
  plans:
    # In parallel, because a member on a kept volume is not ready without a quorum.
    - name: deploy
      phases:
        - {name: create, group: member, only: [0], tasks: [create]}
        - {name: start, group: member, tasks: [server], strategy: parallel}
    - name: update
      phases: [{name: roll, group: member, tasks: [check-version, server]}]
    - name: recover
      phases: [{name: rejoin, group: member, tasks: [server]}]
