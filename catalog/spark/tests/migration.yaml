apiVersion: kelson/v1
kind: PackageTest
metadata: {name: migration}
spec:
  format: 2
  from: 1.0.0
  profile: production
  set:
    minWorkers: 1
    maxWorkers: 1
    workerCores: 1
    workerMemory: 1664Mi
    masterMemory: 512Mi
    jvmOptions: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
  client: client-node-runtimes.yaml
  timeout: 15m
  steps:
    - shell: >-
        cd "$(git rev-parse --show-toplevel)" &&
        kelson package upgrade "$KELSON_PACKAGE_NAME" --catalog catalog 2>&1 | grep "would migrate"
    - check: [pi]
    - shell: >-
        cd "$(git rev-parse --show-toplevel)" &&
        kelson package upgrade spark --catalog catalog --profile production --set zookeeper.servers=1
        --set "zookeeper.jvmOptions=$(vars.jvmOptions)" --wait;
        test $? = 5 && kelson confirm HEAD --hold Destructive && kelson wait --revision HEAD
    - check: [workers, "1"]
