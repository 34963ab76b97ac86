apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {replicas: 2, cpus: 0.5, memory: 1Gi, maxMemory: 512Mi, disk: 4Gi}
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
