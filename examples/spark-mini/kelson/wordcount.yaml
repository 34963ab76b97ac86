# Counts the words of its own program: `kelson logs wordcount.0` has the answer.
apiVersion: kelson/v1
kind: Spark
metadata: {name: wordcount}
spec:
  workers: 2
  ports: [{name: blocks}]
  run:
    command: python3
    args: [wordcount.py, "*.py", "4"]
    files:
      - {path: wordcount.py, source: programs/wordcount.py}
      - {path: spark.py, source: worker/spark.py}
      - {path: wire.py, source: worker/wire.py}
