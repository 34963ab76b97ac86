apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {members: 3, cpus: 0.5, memory: 2Gi, disk: 8Gi}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - name: server
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
