"""Submits applications as the README describes, and watches the master."""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request

SUBMIT = ["bash", "spark.sh", "submit", "--driver-memory", "512m"]
PI = "dist/pyspark/examples/src/main/python/pi.py"


def pi():
    output = subprocess.check_output([*SUBMIT, PI, "2"], text=True)
    estimate = float(re.search(r"Pi is roughly (\S+)", output)[1])
    assert abs(estimate - 3.1416) < 0.05, estimate
    print(f"Pi is roughly {estimate}")


def shuffle():
    os.execvp("bash", [*SUBMIT, "shuffle.py"])


def rejected():
    """The master does not accept an application with another secret."""
    # A task can submit more than once.
    subprocess.run([*SUBMIT, "--version"], check=True)
    environment = {**os.environ, "SPARK_SECRET": "wrong"}
    with subprocess.Popen(
        [*SUBMIT, PI], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as driver:
        refusal = next((it for it in driver.stdout if "SaslException" in it), None)
        driver.kill()
    assert refusal, "the wrong secret was not rejected"
    print(refusal.strip())


def state():
    with urllib.request.urlopen(f"http://{os.environ['SPARK_MASTER']}:8080/json/") as answer:
        return json.load(answer)


def workers(count):
    """Waits until the master has exactly this many workers."""
    while state()["aliveworkers"] != int(count):
        time.sleep(1)


def running(name):
    applications = [(it["name"], it["state"]) for it in state()["activeapps"]]
    assert applications == [(name, "RUNNING")], applications


def recovered():
    """The master has read its predecessor's workers from the volume."""
    assert state()["aliveworkers"] == 1, state()


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
