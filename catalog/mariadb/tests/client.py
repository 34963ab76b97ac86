"""A client of the package. The arguments are a check and its parameters."""

import os
import socket
import ssl
import sys
import time
import uuid

import pymysql

NAMESPACE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
DOMAIN = f"{os.environ['NAME']}.{NAMESPACE}.kelson-task.internal"
MEMBERS = [f"server-{i}" for i in range(int(os.environ["REPLICAS"]))]


def sql(statement, member="primary", via=None, timeout=60, **options):
    host = f"{member}.{DOMAIN}"
    tls = ssl.create_default_context(cafile="tls/ca.crt")
    options = {"user": "app", "password": os.environ["PASSWORD"], "database": "app", "ssl": tls} | options
    connection = pymysql.connect(host=host, autocommit=True, read_timeout=timeout, defer_connect=True, **options)
    connection.connect(socket.create_connection((via or host, 3306), timeout))
    with connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return [row[0] for row in cursor.fetchall()]


def rejected(**options):
    try:
        sql("SELECT 1", database=None, **options)
    except pymysql.OperationalError as error:
        assert error.args[0] in (1045, 3159), error
    else:
        sys.exit(f"accepted: {options}")


def write(key):
    sql("CREATE TABLE IF NOT EXISTS entry (id VARCHAR(32) PRIMARY KEY)")
    sql(f"INSERT INTO entry VALUES ('{key}')")


def read(*keys):
    for member in MEMBERS:
        assert set(sql("SELECT id FROM entry", member)) == set(keys), member


def drill_write():
    while True:
        key = uuid.uuid4().hex
        try:
            sql(f"INSERT INTO entry VALUES ('{key}')", timeout=2)
            print("ack", key, flush=True)
        except (OSError, pymysql.Error) as error:
            print(error, file=sys.stderr)
        time.sleep(0.2)


def drill_read():
    for key in set.intersection(*(set(sql("SELECT id FROM entry", member)) for member in MEMBERS)):
        print("has", key)


def drill_version():
    print(*sql("SELECT VERSION()"))


def drill_anonymous():
    for user in ("app", "root", "nobody"):
        rejected(user=user, password="")


def drill_tls():
    assert sql("SELECT 1") == [1]
    rejected(ssl=None, ssl_disabled=True)


def drill_outside(address):
    assert sql("SELECT 1", via=address) == [1]


globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
