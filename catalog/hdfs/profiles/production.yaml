apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
x-placement: &placement
  constraints:
    - {attribute: machine, unique: true}
  preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
spec:
  bases: [dev.yaml]
  vars:
    nameNodes: 2
    journalNodes: 3
    zookeeper: zookeeper
    dataNodes: 3
    replication: 3
    cpus: 1
    nameMemory: 4Gi
    memory: 2Gi
    disk: 100Gi
    metadataDisk: 10Gi
    jvmOptions: -XX:+UseG1GC
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          minHealthyTime: 5s
          tasks:
            - {name: journalnode, placement: *placement}
            - name: namenode
              placement: *placement
              run:
                env: {ZOOKEEPER_PASSWORD: {secretRef: "$(vars.zookeeper)-password"}}
                certificate: {path: tls}
            - {name: datanode, placement: *placement}
