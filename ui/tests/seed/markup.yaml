apiVersion: kelson/v1
kind: Service
metadata:
  name: markup
  namespace: shop
  labels: {team: storefront}
spec:
  instances: 1
  run:
    command: sh
    args:
      - -c
      - |
        echo '<img src=x onerror="alert(1)"><script>alert(2)</script><b>bold</b>'
        while echo "INFO rendered a template"; do sleep 2; done
  resources: {cpus: 0.1, memory: 64Mi}
  update: {minHealthyTime: 200ms}
