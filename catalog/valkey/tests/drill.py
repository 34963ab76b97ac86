"""The drill's client. Unlike valkey-cli, it verifies the server's name."""

import os
import socket
import ssl
import sys
import time
from http.client import HTTPConnection
from typing import Any

NAME = os.environ["NAME"]
ZONE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
PRIMARY = f"primary.{NAME}.{ZONE}.kelson-task.internal"
SENTINEL = f"sentinel.{NAME}.{ZONE}.kelson-task.internal"
LISTENERS = [(PRIMARY, 6379), (SENTINEL, 26379)]


class Connection:
    def __init__(self, address: tuple[str, int] = (PRIMARY, 6379), *, tls: bool = True) -> None:
        self.socket = socket.create_connection(address, timeout=2)
        if tls:
            context = ssl.create_default_context(cafile="tls/ca.crt")
            self.socket = context.wrap_socket(self.socket, server_hostname=PRIMARY)
        self.replies = self.socket.makefile("rb")

    def log_in(self) -> "Connection":
        self.call(f"auth {os.environ['PASSWORD']}")
        return self

    def call(self, command: str) -> Any:
        self.socket.sendall(f"{command}\r\n".encode())
        return self.reply()

    def reply(self) -> Any:
        line = self.replies.readline().decode(errors="replace").strip()
        match line[:1]:
            case "+" | ":":
                return line[1:]
            case "$":
                return self.replies.read(int(line[1:]) + 2).decode().strip()
            case "*":
                return [self.reply() for _ in range(int(line[1:]))]
        raise ConnectionError(line)

    def refusal(self) -> str:
        try:
            self.call("ping")
        except ConnectionError as error:
            return str(error)
        sys.exit("the command was served")


def insist(command: str, host: str = PRIMARY) -> Any:
    while True:
        try:
            return Connection((host, 6379)).log_in().call(command)
        except OSError as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.5)


def drill_write() -> None:
    connection = None
    while True:
        number = time.time_ns()
        try:
            connection = connection or Connection().log_in()
            connection.call(f"sadd drill {number}")
            print("ack", number)
        except OSError as error:
            print(time.strftime("%T"), repr(error), file=sys.stderr)
            connection = None
        time.sleep(0.2)


def drill_read() -> None:
    print("\n".join(f"has {it}" for it in insist("smembers drill")))


def drill_version() -> None:
    print(insist("info server").split("valkey_version:")[1].split()[0])


def drill_outside(address: str) -> None:
    assert insist("incr outside", address) == insist("get outside")


def drill_anonymous() -> None:
    for address in LISTENERS:
        assert Connection(address).refusal().startswith("-NOAUTH")


def drill_tls() -> None:
    for address in LISTENERS:
        assert Connection(address).log_in().call("ping") == "PONG"
        assert not Connection(address, tls=False).refusal().startswith("-")


def metrics() -> None:
    def get(path: str) -> str:
        connection = HTTPConnection(f"{NAME}-metrics.{ZONE}.kelson.internal", 9121, timeout=30)
        connection.request("GET", path)
        return connection.getresponse().read().decode()

    assert "\nredis_up 1\n" in get("/metrics")
    assert "redis_up" not in get(f"/scrape?target=rediss://{PRIMARY}:6379")


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
