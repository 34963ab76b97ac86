apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {servers: 3, cpus: 0.5, memory: 2Gi, disk: 8Gi, jvmOptions: -XX:+UseG1GC}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - name: server
              placement:
                constraints: [{attribute: machine, unique: true}]
                preferences: &zones [{attribute: zone, without: "Stateful/$(vars.name)"}]
            - name: observer
              placement: {preferences: *zones}
