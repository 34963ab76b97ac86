apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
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
              run: {sandbox: isolated}
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
              # A primary that is cut off stops itself, so that a standby can take over.
              unreachable: {tasks: fence}
