# Shows a failing archive in status, without making a server unready.
apiVersion: kelson/v1
kind: Service
metadata: {name: "$(vars.name)-archive-check"}
spec:
  run:
    command: sleep
    args: [infinity]
    dns: cluster
    sandbox: isolated
    env: {NAME: "$(vars.name)", ARCHIVE_URL: "$(vars.archiveUrl)"}
    files: [{path: archive-check.sh, source: ./archive-check.sh}]
  resources: {cpus: 0.05, memory: 32Mi}
  readiness: {command: {command: bash, args: [archive-check.sh]}, interval: 15s, timeout: 15s, failures: 1}
  update: {minHealthyTime: 100ms, onFailure: pause, progressDeadline: 1m}
