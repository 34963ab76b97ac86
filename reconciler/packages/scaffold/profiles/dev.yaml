apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars:
    name: "PACKAGE_NAME"
    instances: 1
    memory: 64Mi
    greeting: Hello
