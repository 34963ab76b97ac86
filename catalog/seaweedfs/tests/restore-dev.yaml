apiVersion: kelson/v1
kind: PackageTest
metadata: {name: restore-dev}
spec:
  format: 2
  client: client.yaml
  timeout: 10m
  steps:
    - shell: |
        set -e
        cd "$(git rev-parse --show-toplevel)"
        mkdir "$SCRATCH/store"
        printf 'not a real key' | kelson secret encrypt backup-key
        cat >kelson/store.yaml <<END
        apiVersion: kelson/v1
        kind: BackupStore
        metadata: {name: local}
        spec: {url: "file://$SCRATCH/store", password: {secretRef: backup-key}}
        END
        git add -A
        git -c user.name=test -c user.email=test@localhost commit -qm "Add a store"
    - upgrade: {backupStore: local}
    - check: [init]
    - check: [write, first]
    - shell: kelson backup create seaweedfs --wait
    - shell: kelson exec seaweedfs.200 -- bash seaweedfs.sh shell lock "s3.bucket.delete -name tests" unlock
    - shell: kelson backup restore seaweedfs --yes --wait
    - wait: {}
    - check: [write, second]
    - check: [read, first, second]
