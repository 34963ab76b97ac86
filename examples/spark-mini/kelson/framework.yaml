apiVersion: kelson/v1
kind: Framework
metadata: {name: spark-mini}
spec:
  component: {path: frameworks/spark-mini.wasm}
