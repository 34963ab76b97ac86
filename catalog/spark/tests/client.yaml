apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, client.py]
    dns: cluster
    env:
      SPARK_MASTER: "$(vars.name)"
      SPARK_SECRET: {secretRef: "$(vars.name)-secret"}
      JAVA_TOOL_OPTIONS: "$(vars.jvmOptions)"
    files:
      - {path: client.py, source: ./client.py}
      - {path: shuffle.py, source: ./shuffle.py}
      - {path: spark.sh, source: ../base/spark.sh}
      - {path: spark.lock, source: "../base/locks/spark-$(vars.version).lock"}
      - {path: java.lock, source: ../base/locks/java.lock}
      - {path: python.lock, source: ../base/locks/python.lock}
    dependencies:
      - {client: conda, lockfile: java.lock, path: java}
      - {client: conda, lockfile: python.lock, path: python}
      - {client: pip, lockfile: spark.lock, path: dist}
  resources: {cpus: 1, memory: 1Gi}
  # The driver must outlive the master's node.
  placement: {preferences: [{attribute: machine, without: "SparkMaster/$(vars.name)"}]}
