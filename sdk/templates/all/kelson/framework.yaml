apiVersion: kelson/v1
kind: Framework
metadata: {name: my-framework}
spec:
  component: {path: frameworks/my-framework.wasm}
