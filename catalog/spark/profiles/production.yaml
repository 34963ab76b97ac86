apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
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
    zookeeper: spark-zookeeper
  patches:
    - target: {kind: SparkWorkers}
      merge:
        spec:
          # A master with another state store does not know the running workers, so this replaces them.
          run: {env: {MASTER_STATE_STORE: "$(vars.zookeeper)"}}
          placement:
            # Not a constraint, so that the pool can have more workers than there are nodes.
            preferences:
              - {attribute: machine, without: "SparkWorkers/$(vars.name)-workers"}
              - {attribute: zone, without: "SparkWorkers/$(vars.name)-workers"}
    - target: {kind: SparkMaster}
      merge:
        metadata:
          lifecycle: {dependsOn: [{kind: Stateful, name: "$(vars.zookeeper)"}]}
        spec:
          run:
            dns: cluster
            env:
              NAME: "$(vars.name)"
              ZOOKEEPER: "$(vars.zookeeper)"
              ZOOKEEPER_PASSWORD: {secretRef: "$(vars.zookeeper)-password"}
            certificate: {path: tls}
          volumes: null
          # It needs no fencing: ZooKeeper elects one master, and a deposed one exits.
          unreachable: {replaceAfter: 15s}
