# Production sizes, with the master's state on a volume.
apiVersion: kelson/v1
kind: Overlay
metadata: {name: production-v1}
spec:
  bases: [dev.yaml]
  vars:
    minWorkers: 2
    maxWorkers: 20
    idleTimeout: 5m
    workerCores: 2
    workerCpus: 2
    workerMemory: 6Gi
    masterCpus: 0.5
    masterMemory: 2Gi
    jvmOptions: ""
  patches:
    - target: {kind: SparkWorkers}
      merge:
        spec:
          placement:
            # Not a constraint, so that the pool can have more workers than there are nodes.
            preferences:
              - {attribute: machine, without: "SparkWorkers/$(vars.name)-workers"}
              - {attribute: zone, without: "SparkWorkers/$(vars.name)-workers"}
