"""Writes znodes through the service's name, and reads them from each server."""

import os
import socket
import ssl
import struct
import sys
import threading
import time
from collections.abc import Callable

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

NAME = os.environ["NAME"]
ZONE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
SERVICE = f"{NAME}.{ZONE}.kelson.internal"
SERVERS = [
    f"server-{index}.{NAME}.{ZONE}.kelson-task.internal"
    for index in range(int(os.environ["SERVERS"]))
]
PASSWORD = os.environ.get("PASSWORD")
COUNT = 50
ERRORS = (KazooException, KazooTimeoutError, OSError)
SESSION_REQUIRES_SASL = -124


def new_client(host: str) -> KazooClient:
    if not PASSWORD:
        return KazooClient(f"{host}:2181")
    login = {"mechanism": "DIGEST-MD5", "username": "client", "password": PASSWORD}
    return KazooClient(
        f"{host}:2181", use_ssl=True, ca="tls/ca.crt", check_hostname=True, sasl_options=login
    )


def session(host: str, work: Callable[[KazooClient], None]) -> None:
    """Repeats the work with new sessions until it succeeds."""
    while True:
        client = new_client(host)
        try:
            if not client.start_async().wait(2):
                raise TimeoutError("no session")
            work(client)
        except ERRORS as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.2)
        else:
            return
        finally:
            # It waits for a server that hangs.
            threading.Thread(target=close, args=[client], daemon=True).start()


def close(client: KazooClient) -> None:
    client.stop()
    client.close()


def write(folder: str) -> None:
    def work(client: KazooClient) -> None:
        for number in range(COUNT):
            client.ensure_path(f"/{folder}/{number}")
            client.set(f"/{folder}/{number}", f"{folder} {number}".encode())

    session(SERVICE, work)
    print(f"wrote {COUNT} znodes")


def read(*folders: str) -> None:
    def work(client: KazooClient) -> None:
        client.sync("/")
        for folder in folders:
            children = client.get_children("/")
            assert folder in children, children
            for number in range(COUNT):
                value, _ = client.get(f"/{folder}/{number}")
                assert value.decode() == f"{folder} {number}", value

    for host in SERVERS:
        session(host, work)
    print(f"{len(SERVERS)} servers have {COUNT * len(folders)} znodes each")


def drill_write() -> None:
    def work(client: KazooClient) -> None:
        while True:
            number = time.time_ns()
            client.create_async(f"/drill/{number}", makepath=True).get(timeout=2)
            print("ack", number)
            time.sleep(0.2)

    session(SERVICE, work)


def drill_read() -> None:
    def work(client: KazooClient) -> None:
        client.sync("/drill")
        for child in client.get_children("/drill"):
            print("has", child)

    session(SERVICE, work)


def dial(host: str, *, tls: bool = True, through: str = "") -> socket.socket:
    connection = socket.create_connection((through or host, 2181), timeout=10)
    if not tls:
        return connection
    context = ssl.create_default_context(cafile="tls/ca.crt")
    return context.wrap_socket(connection, server_hostname=host)


def status(host: str, *, tls: bool = True, through: str = "") -> bytes:
    with dial(host, tls=tls, through=through) as connection:
        connection.sendall(b"srvr\n")
        return connection.recv(4096)


def drill_version() -> None:
    while True:
        try:
            print(status(SERVICE).split(b"version: ")[1].split(b"-")[0].decode())
            return
        except (OSError, IndexError) as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.5)


def drill_locate(role: str) -> None:
    for slot, host in enumerate(SERVERS):
        if f"Mode: {role}".encode() in status(host):
            print(slot)


def drill_outside(address: str) -> None:
    assert b"Mode:" in status(SERVICE, through=address)


def drill_tls() -> None:
    assert b"Mode:" in status(SERVICE)
    try:
        reply = status(SERVICE, tls=False)
    except ConnectionError:
        reply = b""
    assert b"Mode:" not in reply, reply


def drill_anonymous() -> None:
    """Opens a session, and asks whether the root exists."""
    with dial(SERVICE) as connection, connection.makefile("rb") as replies:

        def exchange(request: bytes) -> bytes:
            connection.sendall(struct.pack("!i", len(request)) + request)
            return replies.read(struct.unpack("!i", replies.read(4))[0])

        exchange(struct.pack("!iqiqi16s", 0, 0, 10000, 0, 16, b""))
        _, _, error = struct.unpack_from("!iqi", exchange(struct.pack("!iii1s?", 1, 3, 1, b"/", 0)))
        assert error == SESSION_REQUIRES_SASL, error


def foreign_peer() -> None:
    """The servers must reject this workload's certificate, although it is from their CA."""
    context = ssl.create_default_context(cafile="tls/ca.crt")
    context.load_cert_chain("tls/combined.pem")
    connection = socket.create_connection((SERVERS[0], 3888), timeout=10)
    try:
        context.wrap_socket(connection, server_hostname=SERVERS[0]).recv(1)
    except ssl.SSLError as error:
        assert "CERTIFICATE_UNKNOWN" in str(error), error
    else:
        sys.exit("the server accepted the certificate")


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
