"""Clients of etcd's JSON gateway, Patroni's API and PostgreSQL."""

import json
import ssl
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from typing import Any

import psycopg2  # type: ignore[import-untyped]
from settings import (
    ENV,
    ETCD_HOSTS,
    PREFIX,
    OperationError,
    host_of,
    scope,
    socket_directory,
)

ERRORS: tuple[type[Exception], ...] = (OSError, HTTPException, OperationError, psycopg2.Error)


def wait_for(what: str, condition: Callable[[], object], limit: float = 30) -> None:
    print(f"waiting for {what}")
    deadline, reason = time.monotonic() + limit, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ERRORS as error:
            reason = f": {error}"
        time.sleep(0.5)
    raise OperationError(f"timed out waiting for {what}{reason}")


def tls(*, check_hostname: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("etcd-ca.crt")
    context.load_cert_chain("patroni.crt", "patroni.key")
    context.check_hostname = check_hostname
    return context


def request(connection: HTTPSConnection, path: str, body: object) -> str:
    if body is None:
        connection.request("GET", path)
    else:
        connection.request("POST", path, json.dumps(body))
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        raise OperationError(f"{connection.host}{path} answered {response.status}: {text}")
    return text


def patroni(member: str | None, path: str, body: object = None, timeout: int = 5) -> str:
    """Calls a member's API, or with None that of this task."""
    address = f"{host_of(member)}:8008" if member else f"{ENV['HOST']}:{ENV['PORT_PATRONI']}"
    context = tls(check_hostname=member is not None)
    with closing(HTTPSConnection(address, timeout=timeout, context=context)) as connection:
        return request(connection, path, body)


def sql(member: str | None, statement: str, *values: object) -> list[dict[str, Any]]:
    """Runs a statement on a member, on "primary", or with None in this task."""
    host, port = (host_of(member), "5432") if member else (socket_directory(), ENV["PORT_SQL"])
    options = "-c log_statement=none -c search_path=pg_catalog"
    connection = psycopg2.connect(
        host=host, port=port, options=options, keepalives_idle=5, tcp_user_timeout=15000
    )
    with closing(connection):
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement, values or None)
        names = [it.name for it in cursor.description or ()]
        return [dict(zip(names, row, strict=True)) for row in cursor] if names else []


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()


def below(prefix: str) -> dict[str, str]:
    return {"key": encode(PREFIX + prefix), "range_end": encode(PREFIX + prefix + "\x7f")}


class Etcd:
    """This instance's keys: a folder for each Patroni scope, and `_signals/` and `_census/`."""

    def __init__(self) -> None:
        context = tls(check_hostname=True)
        self.connections = [HTTPSConnection(it, timeout=3, context=context) for it in ETCD_HOSTS]
        self.lock = threading.Lock()

    def call(self, path: str, body: object) -> Any:
        errors = []
        with self.lock:
            # The first is tried again, because its idle connection may have been closed.
            for _ in range(len(self.connections) + 1):
                try:
                    return json.loads(request(self.connections[0], f"/v3/{path}", body))
                except ERRORS as error:
                    errors.append(str(error))
                    self.connections[0].close()
                    self.connections.append(self.connections.pop(0))
        raise OperationError(f"etcd ({ENV['ETCD']}) is unavailable: {sorted(set(errors))}")

    def read(self, prefix: str = "") -> dict[str, str]:
        """The values of the keys with this prefix, by the rest of the key."""
        found = {}
        for item in self.call("kv/range", below(prefix)).get("kvs", []):
            key = b64decode(item["key"]).decode().removeprefix(PREFIX + prefix)
            found[key] = b64decode(item.get("value", "")).decode()
        return found

    def get(self, key: str) -> str | None:
        return self.read(key).get("")

    def put(self, key: str, value: str, ttl: int = 0) -> None:
        lease = self.call("lease/grant", {"TTL": ttl})["ID"] if ttl else 0
        self.call("kv/put", {"key": encode(PREFIX + key), "value": encode(value), "lease": lease})

    @contextmanager
    def heartbeat(self, key: str, ttl: int) -> Iterator[None]:
        """Keeps a key, which expires once the block has ended or this member is lost."""
        ended = threading.Event()

        def renew() -> None:
            while not ended.wait(ttl / 6):
                try:
                    self.put(key, "alive", ttl)
                except ERRORS as error:
                    print(f"cannot renew {key}: {error}")

        self.put(key, "alive", ttl)
        threading.Thread(target=renew, daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def delete(self, prefix: str) -> None:
        self.call("kv/deleterange", below(prefix))

    def change_if(self, key: str, expected: str | None, changes: dict[str, str | None]) -> None:
        """Writes and deletes keys atomically, if `key` has this value. None means absent."""
        compare = {"key": encode(PREFIX + key), "target": "CREATE", "create_revision": "0"}
        if expected is not None:
            compare = {"key": compare["key"], "target": "VALUE", "value": encode(expected)}
        operations = [
            {"request_delete_range": {"key": encode(PREFIX + name)}}
            if value is None
            else {"request_put": {"key": encode(PREFIX + name), "value": encode(value)}}
            for name, value in changes.items()
        ]
        if not self.call("kv/txn", {"compare": [compare], "success": operations}).get("succeeded"):
            raise OperationError(f"the key {key} has changed in etcd")

    def configure(self, major: int, fields: dict[str, Any]) -> str:
        """Sets fields of Patroni's shared configuration, and returns its new value."""
        key = f"{scope(major)}/config"
        old = self.get(key)
        new = json.dumps(json.loads(old or "{}") | fields)
        if new != old:
            self.change_if(key, old, {key: new})
        return new

    def members(self, major: int) -> dict[str, dict[str, Any]]:
        return {name: json.loads(it) for name, it in self.read(f"{scope(major)}/members/").items()}
