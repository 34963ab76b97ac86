apiVersion: kelson/v1
kind: SparkMaster
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  run:
    command: bash
    args: [spark.sh, master]
    env:
      VERSION: "$(vars.version)"
      MEMORY: "$(vars.masterMemory)"
      SPARK_SECRET: {secretRef: "$(vars.name)-secret"}
      JAVA_TOOL_OPTIONS: "$(vars.jvmOptions)"
    files:
      - {path: spark.sh, source: ./spark.sh}
      - {path: demand.py, source: ./demand.py}
      - {path: extra.conf, content: "$(vars.config)\n"}
      - {path: spark.lock, source: "./locks/spark-$(vars.version).lock"}
    dependencies: [{client: pip, lockfile: spark.lock, path: dist}]
  resources: {cpus: $(vars.masterCpus), memory: $(vars.masterMemory)}
  ports: [{name: rpc, servicePort: 7077}, {name: ui, servicePort: 8080}]
  # The registered workers and applications, which a restarted master reconnects to.
  volumes: [{name: data, size: 256Mi, path: data}]
  readiness: {http: {port: ui, path: /json/status}, interval: 5s, timeout: 10s}
  placement:
    constraints:
      - {attribute: runtime.java, like: "17|21|25"}
      - {attribute: runtime.python, like: "3.11|3.12|3.13|3.14|3.15"}
      - {attribute: isolation.volumes, like: bind} # a root agent
---
apiVersion: kelson/v1
kind: SparkWorkers
metadata:
  name: $(vars.name)-workers
  lifecycle: {dependsOn: [{kind: SparkMaster, name: $(vars.name)}]}
spec:
  master: $(vars.name)
  min: $(vars.minWorkers)
  max: $(vars.maxWorkers)
  idleTimeout: $(vars.idleTimeout)
  run:
    command: bash
    args: [spark.sh, worker]
    dns: cluster
    env:
      SPARK_MASTER: "$(vars.name)"
      CORES: "$(vars.workerCores)"
      MEMORY: "$(vars.workerMemory)"
      SPARK_SECRET: {secretRef: "$(vars.name)-secret"}
      JAVA_TOOL_OPTIONS: "$(vars.jvmOptions)"
    files:
      - {path: spark.sh, source: ./spark.sh}
      - {path: extra.conf, content: "$(vars.config)\n"}
      - {path: spark.lock, source: "./locks/spark-$(vars.version).lock"}
    dependencies: [{client: pip, lockfile: spark.lock, path: dist}]
  resources: {cpus: $(vars.workerCpus), memory: $(vars.workerMemory)}
  ports: [{name: worker}, {name: ui, servicePort: 8081}]
  readiness: {command: {command: bash, args: [spark.sh, registered]}, interval: 5s, timeout: 10s}
  # The master's connection never closes, so draining would only delay the stop.
  stop: {drain: 0s}
  placement:
    constraints:
      - {attribute: runtime.java, like: "17|21|25"}
      - {attribute: runtime.python, like: "3.11|3.12|3.13|3.14|3.15"}
      - {attribute: isolation.volumes, like: bind} # a root agent
