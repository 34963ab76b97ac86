"""The drill's client. It uses the application's URL, and verifies the server's name."""

import os
import select
import sys
import time
from typing import Any

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, set_wait_callback

ERRORS = (psycopg2.Error, TimeoutError)


def await_reply(connection: Any) -> None:
    """libpq has no timeout for a server that hangs."""
    while (state := connection.poll()) != POLL_OK:
        sockets = ([connection], []) if state == POLL_READ else ([], [connection])
        if not any(select.select(*sockets, [], 2)):
            raise TimeoutError


def connect(**options: str) -> Any:
    verified = {"sslmode": "verify-full", "sslrootcert": "tls/ca.crt"}
    connection = psycopg2.connect(os.environ["URL"], **(verified | options))
    connection.autocommit = True
    return connection.cursor()


def insist(statement: str, **options: str) -> list[Any]:
    while True:
        try:
            cursor = connect(**options)
            cursor.execute(statement)
            return [row[0] for row in cursor] if cursor.description else []
        except ERRORS as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.5)


def expect_refusal(reason: str, **options: str) -> None:
    insist("select 1")
    set_wait_callback(None)
    try:
        connect(**options)
    except psycopg2.OperationalError as error:
        assert reason in str(error), error
    else:
        sys.exit("the connection was accepted")


def drill_write() -> None:
    insist("create table if not exists drill (id bigint primary key)")
    cursor = None
    while True:
        number = time.time_ns()
        try:
            cursor = cursor or connect()
            cursor.execute("insert into drill values (%s)", [number])
            print("ack", number)
        except ERRORS as error:
            print(time.strftime("%T"), repr(error), file=sys.stderr)
            cursor = None
        time.sleep(0.2)


def drill_read() -> None:
    print("\n".join(f"has {it}" for it in insist("table drill")))


def drill_version() -> None:
    # It is never asked while the setting is changed, so this checks the revert.
    assert insist("show max_connections") == ["100"]
    print(*insist("show server_version"))


def drill_outside(address: str) -> None:
    assert insist("select pg_is_in_recovery()", hostaddr=address) == [False]


def drill_anonymous() -> None:
    expect_refusal("no password supplied", password="")


def drill_tls() -> None:
    expect_refusal("pg_hba.conf rejects", sslmode="disable")


if __name__ == "__main__":
    set_wait_callback(await_reply)
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
