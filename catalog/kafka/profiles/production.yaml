apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec:
  bases: [production-combined.yaml]
  vars: {controllers: 3, controllerMemory: 1Gi, controllerDisk: 5Gi}
  patches:
    # Servers only need to know of three brokers, so scaling restarts none.
    - target: {kind: Stateful}
      merge:
        spec:
          tasks:
            - {name: server, run: {env: {BROKERS: "3"}}}
            - {name: controller, run: {env: {BROKERS: "3"}}}
