apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [dev.yaml]
  vars:
    servers: 3
    copies: 2
    spread: zone
    tls: true
    etcd: etcd
    cpus: 0.5
    memory: 1Gi
    disk: 50Gi
  patches:
    - target: {kind: Stateful}
      merge:
        metadata:
          lifecycle: {dependsOn: [{kind: Stateful, name: "$(vars.etcd)"}]}
        spec:
          minHealthyTime: 5s
          groups: [{name: master, count: 3}, {name: gateway, count: 2}]
          tasks:
            - name: volume
              run: {env: {MASTERS: "3"}}
              placement: &apart
                constraints: [{attribute: machine, unique: true}]
                preferences: [{attribute: zone, without: "Stateful/$(vars.name)"}]
            - name: master
              run: {env: {MASTERS: "3"}}
              placement: *apart
            - name: gateway
              run:
                env: {MASTERS: "3", ETCD: "$(vars.etcd)", ETCD_CA: {secretRef: "$(vars.etcd)-ca"}}
              volumes: null
              placement: *apart
            - {name: repair, run: {env: {MASTERS: "3"}}}
            - {name: evacuate, run: {env: {MASTERS: "3"}}}
