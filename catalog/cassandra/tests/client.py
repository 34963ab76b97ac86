"""Writes and reads rows at QUORUM, with TLS and a login if it has a password."""

import json
import os
import socket
import ssl
import struct
import sys
import time
import uuid
import zlib
from urllib.request import urlopen

from cassandra import (
    AuthenticationFailed,
    ConsistencyLevel,
    DriverException,
    Unauthorized,
)
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import (
    EXEC_PROFILE_DEFAULT,
    Cluster,
    ExecutionProfile,
    NoHostAvailable,
)
from cassandra.policies import (
    ConstantReconnectionPolicy,
    DCAwareRoundRobinPolicy,
    WhiteListRoundRobinPolicy,
)
from cassandra.protocol import ErrorMessage

SERVICE = f"{os.environ['NAME']}.default.kelson.internal"
NODES = int(os.environ["NODES"])
PASSWORD = os.environ.get("PASSWORD")
ADMIN = ("admin", PASSWORD) if PASSWORD else None
ROWS = {str(it) for it in range(50)}
INSERT = "INSERT INTO shop.orders (id, kind) VALUES (%s, %s)"


def tls_context():
    return ssl.create_default_context(cafile="tls/ca.crt")


def connect(login=ADMIN, tls=bool(PASSWORD), through=None, timeout=60):
    policy = (
        WhiteListRoundRobinPolicy([through]) if through else DCAwareRoundRobinPolicy("datacenter1")
    )
    profile = ExecutionProfile(
        policy, consistency_level=ConsistencyLevel.QUORUM, request_timeout=timeout
    )
    cluster = Cluster(
        [through or SERVICE],
        protocol_version=5,
        auth_provider=PlainTextAuthProvider(*login) if login else None,
        ssl_context=tls_context() if tls else None,
        ssl_options={"server_hostname": SERVICE} if tls else None,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        connect_timeout=max(timeout, 10),
        control_connection_timeout=max(timeout, 10),
        max_schema_agreement_wait=60,
        schema_metadata_enabled=False,
        reconnection_policy=ConstantReconnectionPolicy(2, max_attempts=None),
    )
    return cluster.connect()


def replication(session, keyspace):
    query = "SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = %s"
    return session.execute(query, [keyspace]).one().replication


def create():
    session = connect()
    session.execute("CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy'}")
    session.execute("CREATE TABLE shop.orders (id text, kind text, PRIMARY KEY (id, kind))")
    assert replication(session, "shop")["datacenter1"] == str(min(3, NODES))
    for key in ROWS:
        session.execute(INSERT, [key, "first"])


def read():
    session = connect()
    rows = list(session.execute("SELECT id, kind FROM shop.orders"))
    assert {it.id for it in rows if it.kind == "first"} == ROWS
    if NODES > 1:
        assert replication(session, "system_auth")["datacenter1"] == str(min(3, NODES))
    return rows


def nodes():
    with urlopen(f"http://{SERVICE}:9404/ring") as response:
        return json.load(response)


def ring(*racks):
    """The ring has exactly the configured members, in these racks."""
    found = nodes()
    assert sorted(it["member"] for it in found) == [f"node-{it}" for it in range(NODES)], found
    assert {it["rack"] for it in found} == set(racks), found


def repaired():
    """Each member has coordinated a successful repair."""
    session = connect()
    query = "SELECT coordinator, status FROM system_distributed.repair_history"
    while len({it.coordinator for it in session.execute(query) if it.status == "SUCCESS"}) < NODES:
        time.sleep(5)


def restricted():
    admin = connect()
    admin.execute("CREATE ROLE reader WITH LOGIN = true AND PASSWORD = 'example'")
    admin.execute("GRANT SELECT ON KEYSPACE shop TO reader")
    session = connect(("reader", "example"))
    assert session.execute("SELECT id FROM shop.orders").one()
    try:
        session.execute(INSERT, ["0", "denied"])
    except Unauthorized:
        return
    sys.exit("a reader could write")


def rejection(**options):
    try:
        connect(**options)
    except NoHostAvailable as error:
        return next(iter(error.errors.values()))
    sys.exit("the server accepted the client")


def answers_as_peer(address, context):
    """Whether the storage port responds to the first message of the internode handshake."""
    host, port = address.rsplit(":", 1)
    # The magic number, messaging versions 12 to 13 with CRC framing, and the sender's address.
    message = struct.pack(">IIB4sH", 0xCA552DFA, 0x0D0C0D12, 6, socket.inet_aton(host), 1)
    message += struct.pack(">I", zlib.crc32(b"\xfa\x2d\x55\xca" + message))
    connection = socket.create_connection((host, int(port)), 30)
    if context:
        connection = context.wrap_socket(connection, server_hostname=SERVICE)
    try:
        connection.sendall(message)
        return connection.recv(1) == b"\0"
    except (ssl.SSLError, ConnectionError):
        return False


def open_to_peers():
    assert answers_as_peer(nodes()[0]["address"], None)


def drill_anonymous():
    for login in (None, ("admin", "wrong"), ("cassandra", "cassandra")):
        assert isinstance(error := rejection(login=login), AuthenticationFailed), error
    # Another workload's certificate is not that of a member.
    foreign = tls_context()
    foreign.load_cert_chain("tls/combined.pem")
    for context in (None, tls_context(), foreign):
        assert not answers_as_peer(nodes()[0]["address"], context)


def drill_tls():
    connect()
    rejection(tls=False)


def drill_write():
    session = None
    while True:
        try:
            session = session or connect(timeout=2)
            session.execute(INSERT, [key := uuid.uuid4().hex, "drill"])
            print("ack", key)
        except NoHostAvailable as error:
            print(time.strftime("%X"), error, file=sys.stderr)
            if session:
                session.cluster.shutdown()
            session = None
            time.sleep(2)
        except (DriverException, ErrorMessage) as error:
            print(time.strftime("%X"), error, file=sys.stderr)
        time.sleep(0.2)


def drill_read():
    ring("zone-1", "zone-2", "zone-3")
    print("\n".join(f"has {it.id}" for it in read() if it.kind == "drill"))


def drill_version():
    print(connect().execute("SELECT release_version FROM system.local").one().release_version)


def drill_outside(ingress):
    connect(through=ingress).execute(INSERT, ["0", "outside"])


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
