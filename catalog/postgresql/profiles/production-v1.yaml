# The production profile of version 1, in which Stateful elects the primary. Upgrades select it.
apiVersion: kelson/v1
kind: Overlay
metadata: {name: production-v1}
spec:
  bases: [dev.yaml]
  vars: {replicas: 2, cpus: 1, memory: 2Gi, disk: 20Gi}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 2s
          tasks:
            - name: init
              run: {sandbox: isolated}
            - name: server
              # The fence makes it safe to stop waiting for any missing standby.
              run: {sandbox: isolated, env: {AWAITED_MEMBERS: "0"}}
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
              # A primary that is cut off stops itself, so that a standby can take over.
              unreachable: {tasks: fence}
