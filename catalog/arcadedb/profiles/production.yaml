apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {replicas: 3, cpus: 2, memory: 4Gi, disk: 50Gi, jvmOptions: ""}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          tasks:
            - name: server
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
