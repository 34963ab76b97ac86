apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, client.py]
    dns: cluster
    env: {NAME: "$(vars.name)", NAME_NODES: "$(vars.nameNodes)", REPLICATION: "$(vars.replication)"}
    files:
      - {path: client.py, source: ./client.py}
      - {path: Writer.java, source: ./Writer.java}
      - {path: conf/log4j.properties, source: ../base/log4j.properties}
      - path: conf/core-site.xml
        content: <configuration><include href="http://$(vars.name):9870/static/core-site.xml"/></configuration>
      - path: conf/hdfs-site.xml
        content: <configuration><include href="http://$(vars.name):9870/static/hdfs-site.xml"/></configuration>
      - {path: hdfs.lock, source: "../base/locks/hdfs-$(vars.version).lock"}
      - {path: java.lock, source: ../base/locks/java.lock}
      - {path: python.lock, source: ./python.lock}
    dependencies:
      - {client: conda, lockfile: java.lock, path: java}
      - {client: conda, lockfile: python.lock, path: python}
      - {client: maven, lockfile: hdfs.lock, path: dist}
  resources: {memory: 512Mi}
