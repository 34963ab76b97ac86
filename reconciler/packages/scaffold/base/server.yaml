apiVersion: kelson/v1
kind: Service
metadata: {name: $(vars.name)}
spec:
  instances: $(vars.instances)
  run:
    command: python3
    args: [-m, http.server, "${PORT_HTTP}", --bind, "${HOST}", --directory, site]
    files: [{path: site/index.html, content: "$(vars.greeting)"}]
  resources: {cpus: 0.1, memory: $(vars.memory)}
  ports: [{name: http, servicePort: 80}]
  health: {http: {port: http}, interval: 2s}
  update: {minHealthyTime: 1s}
