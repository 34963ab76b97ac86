"""Counts words with MapReduce on YARN, and compares the result in HDFS with its own count."""

import json
import os
import random
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from zipfile import ZipFile

NAME = os.environ["NAME"]
ZONE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def fetch(url, method="GET", data=None):
    with urlopen(Request(url, data, method=method), timeout=120) as answer:
        return answer.read().decode()


def webhdfs(path, query, method="GET"):
    """Asks name-0, or name-1 if that is the standby."""

    def ask(member):
        host = f"{member}.{os.environ['HDFS']}.{ZONE}.kelson-task.internal:9870"
        return fetch(f"http://{host}/webhdfs/v1{path}?user.name=test&{query}", method)

    try:
        return ask("name-0")
    except HTTPError as error:
        if b"StandbyException" not in error.read():
            raise
        return ask("name-1")


def manager(path):
    return json.loads(fetch(f"http://{NAME}:8088/ws/v1/cluster/{path}"))


def build_jar():
    jars = ":".join(map(str, Path("dist").glob("hadoop-*.jar")))
    javac = ["java/bin/javac", *(f"-J{it}" for it in QUICK_START), "--release", "17", "-cp", jars]
    subprocess.run([*javac, "WordCount.java"], check=True)
    with ZipFile("word-count.jar", "w") as archive:
        for file in Path().glob("*.class"):
            archive.write(file)
    return archive.filename


def words_of(job):
    return random.Random(job).choices([f"word{it}" for it in range(500)], k=10_000)


def has_succeeded(job):
    """Asks the ResourceManager, so a job that ran in the client does not count."""
    [application] = [it for it in manager("apps")["apps"]["app"] if it["name"] == job]
    assert application["finalStatus"] in ("UNDEFINED", "SUCCEEDED"), application
    return application["state"] == "FINISHED"


def submit(job):
    """Leaves the job running in its map phase."""
    target = json.loads(webhdfs(f"/{job}/in/words", "op=CREATE&noredirect=true", "PUT"))
    fetch(target["Location"], "PUT", " ".join(words_of(job)).encode())
    java = ["java/bin/java", "-cp", f"conf:{build_jar()}:dist/*", "-Xmx128m", *QUICK_START]
    subprocess.run([*java, "WordCount", job], check=True)
    while '"started"' not in webhdfs(f"/{job}", "op=LISTSTATUS"):
        assert not has_succeeded(job)
        time.sleep(2)


def complete(job):
    webhdfs(f"/{job}/released", "op=MKDIRS", "PUT")
    while not has_succeeded(job):
        time.sleep(2)
    expected = Counter(words_of(job))
    pairs = [it.split() for it in webhdfs(f"/{job}/out/part-r-00000", "op=OPEN").splitlines()]
    assert pairs == sorted([word, str(it)] for word, it in expected.items()), pairs
    print(f"{expected.total()} words were counted correctly")


def rest_submission(expected):
    status = 200
    try:
        fetch(f"http://{NAME}:8088/ws/v1/cluster/apps/new-application?user.name=test", "POST", b"")
    except HTTPError as error:
        status = error.code
    assert status == int(expected), status


def nodes(count):
    while manager("metrics")["clusterMetrics"]["activeNodes"] != int(count):
        time.sleep(2)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
