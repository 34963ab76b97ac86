# A driver as version 1.0.0 documented it, with the node's Java and Python.
apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python3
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
    dependencies: [{client: pip, lockfile: spark.lock, path: dist}]
  resources: {cpus: 1, memory: 1Gi}
