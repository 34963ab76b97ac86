apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars: {replicas: 2, interval: 30s, retention: 15d, cpus: 0.5, memory: 2Gi, disk: 20Gi}
  patches:
    - target: {kind: Service}
      merge:
        spec:
          update: {minHealthyTime: 5s}
          placement:
            constraints: [{attribute: machine, unique: true}]
            preferences: [{attribute: zone, without: "Service/$(vars.name)"}]
