"""The drill's client. It uses etcd's JSON gateway through the service's name."""

import json
import os
import socket
import ssl
import subprocess
import sys
import time
from base64 import b64decode, b64encode
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any

ZONE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
HOST = f"{os.environ['NAME']}.{ZONE}.kelson.internal"
ERRORS = (OSError, HTTPException)
ISSUE = """python/bin/openssl req -config /dev/null -x509 -CA ca.pem -CAkey ca.pem -subj /CN=client
    -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout client.key -out client.crt"""


def tls_context(*, anonymous: bool = False) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("ca.pem")
    if not anonymous:
        subprocess.run(ISSUE.split(), check=True)
        context.load_cert_chain("client.crt", "client.key")
    return context


def connect(host: str = HOST, *, anonymous: bool = False) -> HTTPSConnection:
    return HTTPSConnection(host, 2379, timeout=2, context=tls_context(anonymous=anonymous))


def call(connection: HTTPConnection, path: str, **fields: str) -> Any:
    body = {name: b64encode(value.encode()).decode() for name, value in fields.items()}
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(body))
        response = connection.getresponse()
        text = response.read()
    except ERRORS:
        connection.close()
        raise
    if response.status != 200:
        connection.close()
        raise HTTPException(text)
    return json.loads(text)


def insist(path: str, host: str = HOST, **fields: str) -> Any:
    connection = connect(host)
    while True:
        try:
            return call(connection, path, **fields)
        except ERRORS as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.5)


def drill_write() -> None:
    connection = connect()
    while True:
        number = time.time_ns()
        try:
            call(connection, "kv/put", key=f"drill/{number}")
            print("ack", number)
        except ERRORS as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.2)


def drill_read() -> None:
    for it in insist("kv/range", key="drill/", range_end="drill0").get("kvs", []):
        print("has", b64decode(it["key"]).decode().removeprefix("drill/"))


def drill_version() -> None:
    print(insist("maintenance/status")["version"])


def drill_locate(role: str) -> None:
    for slot in range(3):
        member = f"member-{slot}.{os.environ['NAME']}.{ZONE}.kelson-task.internal"
        status = insist("maintenance/status", member)
        if (status["header"]["member_id"] == status.get("leader")) == (role == "leader"):
            print(slot)


def drill_outside(address: str) -> None:
    connection = connect()
    plain = socket.create_connection((address, 2379), timeout=10)
    connection.sock = tls_context().wrap_socket(plain, server_hostname=HOST)
    call(connection, "kv/put", key="outside")


def expect_refusal(connection: HTTPConnection) -> None:
    insist("kv/range", key="drill/")
    connection.connect()
    try:
        call(connection, "kv/range", key="drill/")
    except ERRORS as error:
        print("refused:", repr(error))
    else:
        sys.exit("the request was served")


def drill_anonymous() -> None:
    expect_refusal(connect(anonymous=True))


def drill_tls() -> None:
    expect_refusal(HTTPConnection(HOST, 2379, timeout=2))


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
