apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars:
    nodeManagers: 3
    cpus: 2
    memory: 8Gi
    containerMemory: 1Gi
    managerMemory: 2Gi
    disk: 50Gi
    jvmOptions: -XX:+UseG1GC
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - name: nodemanager
              placement:
                constraints: [{attribute: machine, unique: true}, {attribute: isolation.volumes, is: bind}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
