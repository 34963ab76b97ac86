apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 0
  run:
    command: python/bin/python3
    args: [-u, client.py]
    dns: cluster
    env: {NAME: "$(vars.name)", HDFS: "$(vars.hdfs)"}
    files:
      - {path: client.py, source: ./client.py}
      - {path: WordCount.java, source: ./WordCount.java}
      - {path: conf/log4j.properties, source: ../base/log4j.properties}
      - path: conf/core-site.xml
        content: <configuration><include href="http://$(vars.name):8088/logs/core-site.xml"/></configuration>
      - path: conf/hdfs-site.xml
        content: <configuration><include href="http://$(vars.name):8088/logs/hdfs-site.xml"/></configuration>
      - path: conf/yarn-site.xml
        content: <configuration><include href="http://$(vars.name):8088/logs/yarn-site.xml"/></configuration>
      - path: conf/mapred-site.xml
        content: <configuration><include href="http://$(vars.name):8088/logs/mapred-site.xml"/></configuration>
      - {path: yarn.lock, source: "../base/locks/yarn-$(vars.version).lock"}
      - {path: java.lock, source: ../base/locks/java.lock}
      - {path: python.lock, source: ./python.lock}
    dependencies:
      - {client: conda, lockfile: java.lock, path: java}
      - {client: conda, lockfile: python.lock, path: python}
      - {client: maven, lockfile: yarn.lock, path: dist}
  resources: {memory: 512Mi}
