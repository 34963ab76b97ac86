apiVersion: kelson/v1
kind: Job
metadata:
  name: schema
  namespace: data
  lifecycle:
    dependsOn: [{kind: Stateful, name: kafka}, {kind: Stateful, name: cassandra}]
spec:
  run:
    command: python/bin/python3
    args: [schema.py]
    dns: cluster
    env:
      PASSWORD: {secretRef: words-password}
      KAFKA_PASSWORD: {secretRef: kafka-password}
      CASSANDRA_PASSWORD: {secretRef: cassandra-password}
      PYTHONPATH: lib
    certificate: {path: tls}
    files:
      - {path: connections.py, source: ./programs/connections.py}
      - {path: schema.py, source: ./programs/schema.py}
      - {path: clients.lock, source: ./locks/clients.lock}
      - {path: python.lock, source: ./locks/python.lock}
    dependencies:
      - {client: conda, lockfile: python.lock, path: python}
      - {client: pip, lockfile: clients.lock, path: lib}
  resources: {cpus: 0.1, memory: 128Mi}
---
# The Spark driver. Its executors run on the workers of the package.
apiVersion: kelson/v1
kind: Service
metadata:
  name: count
  namespace: data
  lifecycle:
    dependsOn: [{kind: Job, name: schema}, {kind: SparkMaster, name: spark}]
spec:
  run:
    command: bash
    args:
      - spark.sh
      - submit
      - --driver-memory=512m
      - --jars=connector/*.jar
      # A stream keeps its executors between batches, and takes all the workers that it can get.
      - --conf=spark.dynamicAllocation.enabled=false
      - count.py
    dns: cluster
    env:
      PASSWORD: {secretRef: words-password}
      SPARK_MASTER: spark
      SPARK_SECRET: {secretRef: spark-secret}
      JAVA_TOOL_OPTIONS: -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
      PYTHONPATH: lib
    certificate: {path: tls}
    files:
      - {path: connections.py, source: ./programs/connections.py}
      - {path: count.py, source: ./programs/count.py}
      - {path: spark.sh, source: ./packages/spark/base/spark.sh}
      - {path: spark.lock, source: ./packages/spark/base/locks/spark-4.3.0.lock}
      - {path: connector.lock, source: ./locks/connector.lock}
      - {path: clients.lock, source: ./locks/clients.lock}
      - {path: java.lock, source: ./packages/spark/base/locks/java.lock}
      - {path: python.lock, source: ./packages/spark/base/locks/python.lock}
    dependencies:
      - {client: conda, lockfile: java.lock, path: java}
      - {client: conda, lockfile: python.lock, path: python}
      - {client: pip, lockfile: spark.lock, path: dist}
      - {client: maven, lockfile: connector.lock, path: connector}
      - {client: pip, lockfile: clients.lock, path: lib}
  resources: {cpus: 0.25, memory: 1280Mi}
  # The quota has no room for a second driver.
  update: {maxSurge: 0, maxUnavailable: 1}
