apiVersion: kelson/v1
kind: Framework
metadata:
  name: my-framework
  # Lets `kelson framework dev` stand in for the component. Take it out where nobody develops.
  lifecycle: {drift: report}
spec:
  component: {path: frameworks/my-framework.wasm}
