apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars:
    brokers: 3
    cpus: 1
    memory: 4Gi
    disk: 20Gi
    jvmOptions: -XX:+UseG1GC -XX:MaxGCPauseMillis=20
    config: ""
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - name: server
              stop: {grace: 1m}
              placement:
                constraints:
                  - {attribute: machine, unique: true}
                  - {attribute: runtime.java, like: "17|21|25"}
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
