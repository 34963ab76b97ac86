apiVersion: kelson/v1
kind: Service
metadata:
  name: payments
  namespace: shop
  labels: {team: payments, tier: backend}
spec:
  instances: 1
  run:
    command: sh
    args:
      - -c
      - |
        echo "INFO starting payments 1.9.0"
        echo "INFO connecting to ledger-db:5432"
        echo "FATAL cannot connect to ledger-db:5432: connection refused" >&2
        exit 1
  resources: {cpus: 0.5, memory: 512Mi}
