apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [production-v1.yaml]
  vars: {zookeeper: zookeeper}
  patches:
    - target: {kind: Stateful}
      merge:
        spec:
          tasks:
            - name: namenode
              run:
                env: {ZOOKEEPER_PASSWORD: {secretRef: "$(vars.zookeeper)-password"}}
                certificate: {path: tls}
