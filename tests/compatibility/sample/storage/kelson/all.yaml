apiVersion: kelson/v1
kind: BackupStore
metadata: {name: offsite}
spec:
  url: file:///mnt/store
  password: {secretRef: store-key}
---
apiVersion: kelson/v1
kind: Cluster
metadata: {name: backup}
spec:
  backup: {store: offsite, schedule: "30 2 1 1 *", password: {secretRef: cluster-key}}
---
apiVersion: kelson/v1
kind: Volume
metadata: {name: notes}
spec:
  size: 1Mi
  backup: {store: offsite, schedule: "30 2 1 1 *"}
---
apiVersion: kelson/v1
kind: Service
metadata: {name: writer}
spec:
  run:
    command: sh
    args: [-c, 'echo "found: $$(cat notes/note)"; exec sleep 3600']
    mounts: [{sharedVolume: notes, path: notes}]
    certificate: {path: tls}
  resources: {cpus: 0.02, memory: 32Mi}
  unreachable: {replaceAfter: never}
  update: {minHealthyTime: 100ms}
