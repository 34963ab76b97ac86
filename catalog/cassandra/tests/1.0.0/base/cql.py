"""Runs one SELECT over version 4 of Cassandra's native protocol, without a driver."""

from __future__ import annotations

import io
import json
import socket
import struct
from typing import Any

ERROR, STARTUP, AUTHENTICATE, QUERY = 0, 1, 3, 7
CONSISTENCY_ONE = 1
SKIP_METADATA = 2


def select(address: str, columns: str, table: str) -> list[dict[str, Any]]:
    """Returns all rows of a table from the node at HOST:PORT. Raises OSError if it cannot."""
    host, port = address.rsplit(":", 1)
    query = f"SELECT JSON {columns} FROM {table}".encode()
    with socket.create_connection((host.strip("[]"), int(port)), timeout=2) as connection:
        exchange(connection, STARTUP, b"\0\1\0\x0bCQL_VERSION\0\x053.0.0")
        options = struct.pack(">HB", CONSISTENCY_ONE, SKIP_METADATA)
        result = exchange(connection, QUERY, struct.pack(">i", len(query)) + query + options)
    _kind, _flags, _columns, rows = struct.unpack(">4i", result.read(16))
    return [json.loads(result.read(int.from_bytes(result.read(4), "big"))) for _ in range(rows)]


def exchange(connection: socket.socket, opcode: int, body: bytes) -> io.BytesIO:
    connection.sendall(struct.pack(">BBhBi", 4, 0, 0, opcode, len(body)) + body)
    with connection.makefile("rb") as stream:
        header = stream.read(9)
        if len(header) < 9:
            raise ConnectionError("the node closed the connection")
        response = stream.read(int.from_bytes(header[5:], "big"))
    if header[4] == ERROR:
        raise ConnectionError(response[6:].decode(errors="replace"))
    if header[4] == AUTHENTICATE:
        raise ConnectionError("this package does not support an authenticator")
    return io.BytesIO(response)
