apiVersion: kelson/v1
kind: Overlay
metadata: {name: production-combined}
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
              placement: &spread
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
            - {name: controller, placement: *spread}
