apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
x-java: &java {attribute: runtime.java, like: "17|21"}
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
            - {name: resourcemanager, placement: {constraints: [*java]}}
            - {name: historyserver, placement: {constraints: [*java]}}
            - name: nodemanager
              placement:
                constraints: [{attribute: machine, unique: true}, {attribute: isolation.volumes, is: bind}, *java]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
