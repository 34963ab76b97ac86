# The production profile of version 1, in which Stateful elects the primary. Upgrades select it.
apiVersion: kelson/v1
kind: Overlay
metadata: {name: production-v1}
spec:
  bases: [dev.yaml]
  vars: {replicas: 2, cpus: 0.5, memory: 1Gi, disk: 4Gi}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          tasks:
            - name: server
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
              # A primary that is cut off stops itself, so that a replica can take over.
              unreachable: {tasks: fence}
