apiVersion: kelson/v1
kind: Overlay
metadata: {name: staging}
spec:
  bases: [../base]
  namespace: staging
