apiVersion: kelson/v1
kind: Framework
metadata:
  name: my-framework
  # Lets `kelson framework dev` replace the component. Remove this in production.
  lifecycle: {drift: report}
spec:
  component: {path: frameworks/my-framework.wasm}
