apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [production-v1.yaml]
  vars: {zookeeper: spark-zookeeper}
  patches:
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
    # A master with another state store does not know the running workers, so this replaces them.
    - target: {kind: SparkWorkers}
      merge: {spec: {run: {env: {MASTER_STATE_STORE: "$(vars.zookeeper)"}}}}
