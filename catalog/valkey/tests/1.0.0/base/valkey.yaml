apiVersion: kelson/v1
kind: Stateful
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  groups:
    - name: valkey
      count: $(vars.replicas)
      primary: {failOverAfter: $(vars.failOverAfter)}
  minHealthyTime: 1s
  tasks:
    - name: server
      group: valkey
      run:
        command: sh
        args: [valkey.sh, serve]
        env:
          PASSWORD: {secretRef: "$(vars.name)-password"}
          MAX_MEMORY: "$(vars.maxMemory)"
          APPEND_FSYNC: "$(vars.appendFsync)"
        files:
          - {path: valkey.sh, source: ./valkey.sh}
          - {path: valkey.lock, source: "./locks/valkey-$(vars.version).lock"}
          - {path: extra.conf, content: "$(vars.config)\n"}
        dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
      resources: {cpus: $(vars.cpus), memory: $(vars.memory)}
      ports: [{name: valkey, servicePort: 6379}]
      volumes: [{name: data, size: $(vars.disk), path: data}]
      readiness: {command: {command: sh, args: [valkey.sh, ready]}, interval: 2s}
      stop: {grace: 30s}
    - name: backup
      group: valkey
      goal: finish
      run:
        command: sh
        args: [valkey.sh, backup]
        env: {PASSWORD: {secretRef: "$(vars.name)-password"}}
        files:
          - {path: valkey.sh, source: ./valkey.sh}
          - {path: valkey.lock, source: "./locks/valkey-$(vars.version).lock"}
        dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
    - name: restore
      group: valkey
      goal: finish
      run:
        command: sh
        args: [valkey.sh, restore]
        env: {PASSWORD: {secretRef: "$(vars.name)-password"}}
        files:
          - {path: valkey.sh, source: ./valkey.sh}
          - {path: valkey.lock, source: "./locks/valkey-$(vars.version).lock"}
        dependencies: [{client: conda, lockfile: valkey.lock, path: dist}]
      resources: {memory: $(vars.memory)}
      ports: [{name: restore}]
  plans:
    - name: recover
      phases:
        - {name: promote, group: valkey, promote: true, tasks: [server]}
        - {name: copy, group: valkey, tasks: [server]}
    - name: backup
      parameters: [{name: FILE}]
      phases:
        - {name: backup, group: valkey, role: primary, tasks: [backup]}
    - name: restore
      parameters: [{name: FILE}]
      phases:
        - {name: restore, group: valkey, role: primary, tasks: [restore]}
