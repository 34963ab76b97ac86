apiVersion: kelson/v1
kind: Overlay
metadata: {name: staging}
spec:
  bases: [../base]
  namespace: staging
  vars: {version: "1.0.0", instances: 1}
