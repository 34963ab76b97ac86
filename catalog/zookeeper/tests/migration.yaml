apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  namespace: shop/eu
  set: {servers: 3}
  client: client-plaintext.yaml
  timeout: 4m
  steps:
    - check: [write, first]
    - upgrade: {}
    - check: [write, second]
    - upgrade: {tls: accept}
    - upgrade: {tls: prefer}
    - check: [read, first, second]
    - upgrade: {tls: require, authentication: true}
    - reinstall: {}
    - shell: kelson exec "$KELSON_PACKAGE_NAME.0" -- bash zookeeper.sh cli get /second/7 | grep -x "second 7"
