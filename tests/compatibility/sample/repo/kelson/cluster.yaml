apiVersion: kelson/v1
kind: Framework
metadata: {name: witness}
spec:
  component: {path: witness.wasm}
---
apiVersion: kelson/v1
kind: Namespace
metadata: {name: shop}
spec:
  weight: 3
  limit: {cpus: 50}
---
apiVersion: kelson/v1
kind: AgentPool
metadata: {name: all}
spec:
  attributes: {zone: a}
---
apiVersion: kelson/v1
kind: Policy
metadata: {name: modest}
spec:
  match: {kinds: [Service]}
  rule: quantity(object.spec.resources.memory) <= quantity('4Gi')
  action: deny
  message: at most 4Gi
---
apiVersion: kelson/v1
kind: Environment
metadata: {name: staging}
spec:
  overlay: staging
---
apiVersion: kelson/v1
kind: Source
metadata: {name: vendor}
spec:
  git: {url: "file:///dev/null/vendor.git"}
---
apiVersion: kelson/v1
kind: Cluster
metadata: {name: main}
spec:
  kernel:
    version: "0.1.0"
    digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000"
