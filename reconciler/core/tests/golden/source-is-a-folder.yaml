apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  run:
    command: web
    files:
      - {path: a, source: site/..}
      - {path: b, source: "site\\index.html"}
      - {path: c, source: .git/config}
