apiVersion: kelson/v1
kind: PackageTest
metadata: {name: autoscaling}
spec:
  format: 2
  profile: production
  agents: 3
  namespace: data/eu
  set:
    minWorkers: 1
    maxWorkers: 2
    idleTimeout: 5s
    workerCores: 1
    workerMemory: 1664Mi
    masterCpus: 2
    masterMemory: 512Mi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
  client: client.yaml
  timeout: 8m
  steps:
    - start: [shuffle]
    - shell: until [ -e "$SCRATCH/mapped" ]; do sleep 0.5; done
    - check: [workers, "2"]
    # The restarted master recovers the application, and tells it about the lost worker.
    - kill: {workload: "SparkMaster/$(vars.name)", slot: 0}
    - wait: {}
    - check: [workers, "2"]
    - kill: {workload: "SparkWorkers/$(vars.name)-workers", slot: 0}
    - shell: touch "$SCRATCH/killed"
    - finish: {}
    - check: [workers, "1"]
    - upgrade: {workerMemory: 2Gi}
    - check: [pi]
