apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.1.0
  set: {members: 3}
  client: client.yaml
  timeout: 20m
  steps:
    - check: [write, first]
    - upgrade: {}
    # Skipping `migrate` stalls before a member stops.
    - shell: |
        set -e
        kelson package upgrade "$KELSON_PACKAGE_NAME" --set peerCertificates=workload
        until kelson logs "$KELSON_PACKAGE_NAME" --previous 2>&1 | grep "through migrate"; do sleep 1; done
    - check: [members, first]
    - upgrade: {peerCertificates: migrate}
    - upgrade: {peerCertificates: workload}
    - check: [write, second]
    - check: [members, second]
