"""Usage: first_read.py cassandra | kafka

Prints "ready" once its driver is loaded, and reads a server's loopback port and process ID from
standard input. Prints "done" once it has written a value to that server and read it back, with the
password and the CA that the process has.
"""

import importlib
import socket
import ssl
import sys
import time
from pathlib import Path
from typing import Any

HOST = "127.0.0.1"
DEADLINE_SECONDS = 180


def wait_for_port(port: int) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        with socket.socket() as probe:
            if probe.connect_ex((HOST, port)) == 0:
                return
        if time.monotonic() > deadline:
            sys.exit(f"nothing listens on port {port}")
        time.sleep(0.02)


def cassandra(driver: Any, port: int, password: str, ca: str) -> object:
    profile = driver.ExecutionProfile(
        consistency_level=driver.ConsistencyLevel.QUORUM, request_timeout=60
    )
    profiles = {driver.EXEC_PROFILE_DEFAULT: profile}
    auth = importlib.import_module("cassandra.auth")
    cluster = driver.Cluster(
        [HOST],
        port,
        protocol_version=5,
        execution_profiles=profiles,
        auth_provider=auth.PlainTextAuthProvider("admin", password),
        ssl_context=ssl.create_default_context(cadata=ca),
        ssl_options={"server_hostname": HOST},
    )
    session = cluster.connect()
    replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
    session.execute(f"CREATE KEYSPACE bench WITH replication = {replication}")
    session.execute("CREATE TABLE bench.rows (value text PRIMARY KEY)")
    session.execute("INSERT INTO bench.rows (value) VALUES ('first')")
    return session.execute("SELECT value FROM bench.rows").one().value


def kafka(driver: Any, port: int, password: str, ca: str) -> object:
    settings = {
        "bootstrap.servers": f"{HOST}:{port}",
        "log_level": 0,
        "security.protocol": "SASL_SSL",
        "ssl.ca.pem": ca,
        "sasl.mechanism": "PLAIN",
        "sasl.username": "admin",
        "sasl.password": password,
    }
    producer = driver.Producer({**settings, "acks": "all"})
    producer.produce("bench", "first", partition=0)
    producer.flush(DEADLINE_SECONDS)
    consumer = driver.Consumer({**settings, "group.id": "bench", "enable.auto.commit": False})
    consumer.assign([driver.TopicPartition("bench", 0, driver.OFFSET_BEGINNING)])
    return consumer.poll(DEADLINE_SECONDS).value().decode()


def main(system: str) -> None:
    module, read = {
        "cassandra": ("cassandra.cluster", cassandra),
        "kafka": ("confluent_kafka", kafka),
    }[system]
    driver = importlib.import_module(module)
    print("ready", flush=True)
    port, pid = map(int, input().split())
    wait_for_port(port)
    variables = Path(f"/proc/{pid}/environ").read_text().split("\0")
    password = dict(it.split("=", 1) for it in variables if it)["PASSWORD"]
    value = read(driver, port, password, Path(f"/proc/{pid}/cwd/require/ca.crt").read_text())
    if value != "first":
        sys.exit(f"read {value!r} instead of the written value")
    print("done", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
