# What all environments have in common. It is no object by itself: overlays name this folder.
apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  instances: $(vars.instances)
  run:
    command: python3
    args: [-m, http.server, "${PORT_HTTP}", --bind, "${HOST}"]
    files: [{path: index.html, content: "version $(vars.version)\n"}]
  resources: {cpus: 0.1, memory: 64Mi}
  ports: [{name: http}]
  health: {http: {port: http, path: /}, interval: 2s}
