apiVersion: kelson/v1
kind: PackageTest
metadata: {name: recovery}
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
    jvmOptions: &jvm -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    zookeeper.memory: 256Mi
    zookeeper.jvmOptions: *jvm
  client: client.yaml
  timeout: 15m
  steps:
    - start: [shuffle]
    - shell: until [ -e "$SCRATCH/mapped" ]; do sleep 0.5; done
    - check: [workers, "2"]
    # The next master recovers the application, and replaces the executors that it loses.
    - replace: {workload: "SparkMaster/$(vars.name)", slot: 0}
    - wait: {}
    - check: [running, shuffle]
    - kill: {workload: "SparkWorkers/$(vars.name)-workers", slot: 0}
    - shell: touch "$SCRATCH/killed"
    - finish: {}
    - check: [workers, "1"]
