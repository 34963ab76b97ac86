apiVersion: kelson/v1
kind: Package
metadata: {name: "PACKAGE_NAME"}
spec:
  version: 0.1.0
  description: A web server that serves one page.
  keywords: [example]
  # Their defaults are in profiles/dev.yaml.
  options:
    instances: {type: integer, minimum: 1, maximum: 100, description: Number of servers.}
    memory: {type: bytes, minimum: 32Mi, description: Memory limit of each server.}
    greeting: {type: string, description: Text of the page.}
  requires:
    - {attribute: runtime.python, like: "3.*", fix: install Python 3 and restart the agent}
  connect:
    - {label: HTTP, workload: "Service/$(vars.name)", port: http}
