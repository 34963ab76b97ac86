apiVersion: kelson/v1
kind: Environment
metadata: {name: staging}
spec: {overlay: staging}
---
# A revision comes here once it has been healthy in staging for ten minutes.
# Deletions wait for `kelson confirm`.
apiVersion: kelson/v1
kind: Environment
metadata: {name: prod}
spec: {overlay: prod, after: staging, soak: 10m, prune: confirm}
