apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars:
    nodes: 3
    cpus: 2
    memory: 8Gi
    disk: 20Gi
    ringDelaySeconds: 30
    jvmOptions: -XX:+UseG1GC -XX:MaxGCPauseMillis=300
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - name: server
              placement:
                constraints:
                  - {attribute: machine, unique: true}
                  - {attribute: runtime.java, like: "17"}
                  - {attribute: runtime.python, like: "3.*"}
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
