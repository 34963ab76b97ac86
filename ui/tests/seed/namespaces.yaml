apiVersion: kelson/v1
kind: Namespace
metadata: {name: shop}
spec:
  weight: 3
  guarantee: {cpus: 6, memory: 8Gi}
  limit: {cpus: 16}
---
apiVersion: kelson/v1
kind: Namespace
metadata: {name: data}
spec:
  limit: {cpus: 6, memory: 16Gi}
