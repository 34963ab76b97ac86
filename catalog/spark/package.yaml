apiVersion: kelson/v1
kind: Package
metadata: {name: spark}
spec:
  version: 2.1.0
  description: A batch and stream processing engine in standalone mode, with autoscaled workers.
  homepage: https://spark.apache.org
  license: Apache-2.0
  keywords: [analytics, batch, streaming]
  options:
    version: {type: string, enum: ["4.3.0"], description: Spark version.}
    minWorkers: {type: integer, minimum: 0, maximum: 250, description: Workers that run without demand.}
    maxWorkers: {type: integer, minimum: 1, maximum: 250, description: Maximum number of workers.}
    idleTimeout: {type: duration, description: How long a surplus worker stays idle before it is released.}
    workerCores: {type: integer, minimum: 1, description: Cores that each worker offers to executors.}
    workerCpus: {type: cpus, description: CPU share of each worker.}
    workerMemory:
      type: bytes
      minimum: 1664Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of each worker, in Mi or Gi. Executor heaps get three quarters of what exceeds 256Mi, so the minimum holds one default executor.
    masterCpus: {type: cpus, description: CPU share of the master.}
    masterMemory:
      type: bytes
      minimum: 512Mi
      pattern: "[0-9]+[MG]i"
      description: Memory limit of the master, in Mi or Gi. The heap gets half.
    zookeeper:
      type: string
      pattern: ".+"
      profiles: [production]
      description: The ZooKeeper instance that holds the master's state. It must serve TLS.
    jvmOptions: {type: string, description: "JVM flags of the master, workers and executors, separated by spaces."}
    config: {type: string, description: "Further lines of spark-defaults.conf for the master and workers, such as `spark.deploy.defaultCores=8`."}
  secrets:
    secret: {generate: password, description: "The shared secret of `spark.authenticate`."}
  dependencies:
    - {package: spark-scheduler, shared: true}
    # A new master waits until its predecessor's session expires, and Spark asks for one of 60 s.
    - {package: zookeeper, option: zookeeper, suffix: zookeeper, set: {memory: 512Mi, config: maxSessionTimeout=20000}}
  upgrades:
    - before: 2.0.0
      migrates: [production]
  requires:
    - {attribute: isolation.volumes, like: bind, fix: "run an agent as root, because Spark's drivers and executors open ports that a rootless task cannot publish"}
  connect:
    - {label: Master, workload: "SparkMaster/$(vars.name)", port: rpc}
    - {label: Web UI, workload: "SparkMaster/$(vars.name)", port: ui}
    - {label: Secret, secret: secret}
    - {label: Submit a job, text: kelson package show spark --readme}
