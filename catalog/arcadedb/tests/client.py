"""A client of ArcadeDB's HTTP API. Each argument names a check."""

import base64
import http.client
import json
import os
import ssl
import sys
import time
import uuid

DOMAIN = f"{os.environ['NAME']}.{os.environ['KELSON_NAMESPACE']}.kelson-task.internal"
MEMBERS = [f"server-{i}" for i in range(int(os.environ["REPLICAS"]))]
PASSWORD = os.environ["PASSWORD"]
TLS = os.environ["TLS"] == "true"
ERRORS = (OSError, http.client.HTTPException)


def request(path, body=None, member="primary", password=PASSWORD, tls=TLS, timeout=60):
    host = f"{member}.{DOMAIN}"
    if tls:
        context = ssl.create_default_context(cafile="tls/ca.crt")
        connection = http.client.HTTPSConnection(host, 2480, timeout=timeout, context=context)
    else:
        connection = http.client.HTTPConnection(host, 2480, timeout=timeout)
    token = base64.b64encode(f"root:{password}".encode()).decode()
    headers = {"Authorization": f"Basic {token}"} if password else {}
    try:
        connection.request("POST" if body else "GET", f"/api/v1/{path}", body and json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def sql(command, **options):
    path = "query/app" if command.startswith("select") else "command/app"
    status, body = request(path, {"language": "sql", "command": command, "limit": 1000000}, **options)
    if status != 200:
        raise OSError(status, body)
    return json.loads(body)["result"]


def write():
    for kind in ("vertex type Town", "edge type Road", "document type Entry"):
        sql(f"create {kind}")
    for name in "abc":
        sql(f"create vertex Town set name = '{name}'")
    town = "(select from Town where name = '{}')".format
    for start, end in ("ab", "bc"):
        sql(f"create edge Road from {town(start)} to {town(end)}")


def read():
    for member in ["primary", *MEMBERS]:
        rows = sql("select expand(out('Road').out('Road')) from Town where name = 'a'", member=member)
        assert [row["name"] for row in rows] == ["c"], (member, rows)


def followers_reject_writes():
    status, body = request("command/app", {"language": "sql", "command": "create vertex Town"}, member="followers")
    assert status != 200 and b"primary" in body, (status, body)


def drill_write():
    while True:
        key = uuid.uuid4().hex
        try:
            sql(f"insert into Entry set id = '{key}'", timeout=2)
            print("ack", key, flush=True)
        except ERRORS as error:
            print(error, file=sys.stderr)
        time.sleep(0.2)


def drill_read():
    read()
    for row in sql("select id from Entry"):
        print("has", row["id"])


def drill_version():
    print(json.loads(request("server?mode=basic")[1])["version"])


def drill_anonymous():
    for password in (None, "incorrect"):
        assert request("databases", password=password)[0] in (401, 403)


def drill_tls():
    assert request("databases", tls=True)[0] == 200
    try:
        request("ready", password=None, tls=False)
    except ERRORS:
        return
    sys.exit("a plaintext request was answered")


for check in sys.argv[1:]:
    globals()[check.replace("-", "_")]()
