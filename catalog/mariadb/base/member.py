"""Runs one Galera member: joins or bootstraps the cluster, elects a writer and reports its state.

Galera does not restart a cluster by itself. A member bootstraps one only if all members are
waiting and it has the newest data, so no commit is lost and no second cluster forms.
"""

import hashlib
import importlib
import json
import os
import re
import shutil
import signal
import socketserver
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

pymysql = importlib.import_module("pymysql")  # It has no type hints.

ENV = os.environ
DOMAIN = ".".join([ENV["NAME"], *reversed(ENV["KELSON_NAMESPACE"].split("/")), "kelson-task.internal."])
DATA = Path("data/mysql")
STATE = DATA / "grastate.dat"
FORCE = Path("bootstrap")
SOCKETS = Path("socket").readlink()
SERVER = ["mariadbd", f"--defaults-file={Path.cwd()}/my.cnf"]
MAX_MEMBERS = 5
# A server outside a quorum restarts after this many seconds, to take part in a bootstrap.
QUORUM_TIMEOUT = 45
ROLE_LIFETIME = 8


@dataclass
class Status:
    ordinal: int
    size: int
    address: str
    phase: str = "busy"  # or "waiting" for a cluster, or in a "quorum"
    seqno: int = -1
    role: str = "none"
    checked_at: float = 0

    def is_ready(self) -> bool:
        """A member that was paused may have been evicted without knowing it."""
        return self.role != "none" and time.monotonic() - self.checked_at < ROLE_LIFETIME


own = Status(int(ENV["ORDINAL"]), int(ENV["REPLICAS"]), f"{ENV['KELSON_HOST_ADDRESS']}:{ENV['PORT_GALERA']}")


def connect() -> Any:
    return pymysql.connect(
        unix_socket=str(SOCKETS / "sql"),
        user="root",
        ssl_disabled=True,
        autocommit=True,
        read_timeout=10,
        init_command="SET wsrep_sync_wait = 0",
    )


def query(connection: Any, statement: str, *values: object) -> list[Any]:
    with connection.cursor() as cursor:
        cursor.execute(statement, values or None)
        return list(cursor.fetchall())


def metrics() -> str:
    try:
        with connect() as connection:
            rows = query(connection, "SHOW GLOBAL STATUS")
    except pymysql.Error:
        return "mysql_up 0"
    lines = ["mysql_up 1"]
    for name, value in rows:
        with suppress(ValueError):
            number = float({"ON": 1, "OFF": 0, "Primary": 1, "non-Primary": 0}.get(value, value))
            lines.append(f"mysql_global_status_{name.lower()} {number}")
    return "\n".join(lines)


class Handler(BaseHTTPRequestHandler):
    timeout = 10

    def do_GET(self) -> None:
        if self.path == "/ready":
            code, text = (200, own.role) if own.is_ready() else (503, "none")
        elif self.path == "/status":
            code, text = 200, json.dumps(asdict(own))
        elif self.path == "/metrics":
            code, text = 200, metrics()
        else:
            code, text = 404, "not found"
        with suppress(ConnectionError):
            self.send_response_only(code)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())


class Listener(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64


def ask(ordinal: int) -> Status | None:
    if ordinal == own.ordinal:
        return own
    try:
        with closing(HTTPConnection(f"server-{ordinal}.{DOMAIN}", 9104, timeout=2)) as connection:
            connection.request("GET", "/status")
            return Status(**json.load(connection.getresponse()))
    except (OSError, HTTPException, ValueError):
        return None


def recover_position() -> list[str]:
    """Sets the sequence number of the last commit, and returns the flags to resume from it."""
    if (DATA / "sst_in_progress").exists() or not (DATA / "mysql").exists():
        return []
    saved = re.search(r"seqno:\s+(\d+)", STATE.read_text()) if STATE.exists() else None
    if saved:
        own.seqno = int(saved[1])
        return []
    flags = ["--wsrep-recover", "--wsrep-cluster-address=gcomm://", "--skip-networking", "--skip-log-error"]
    log = subprocess.run(SERVER + flags, stderr=subprocess.PIPE, errors="replace", check=False).stderr
    found = re.search(r"Recovered position: ([\w-]+:(-?\d+)\S*)", log)
    if not found:
        sys.exit(f"{log}\ncrash recovery failed; delete this member's volume to copy another's data")
    own.seqno = max(0, int(found[2]))
    return [f"--wsrep-start-position={found[1]}"]


def find_cluster() -> list[str]:
    """Returns the addresses to join, or none if this member must bootstrap the cluster."""
    FORCE.unlink(missing_ok=True)
    own.phase = "waiting"
    reported = None
    with ThreadPoolExecutor(MAX_MEMBERS) as pool:
        while True:
            members = [it for it in pool.map(ask, range(MAX_MEMBERS)) if it]
            if addresses := [it.address for it in members if it.phase == "quorum"]:
                return addresses
            # Members disagree on the size while it changes.
            expected = range(max(it.size for it in members))
            waiting = {it.ordinal: it.seqno for it in members if it.phase == "waiting"}
            newest = max(members, key=lambda it: (it.seqno, -it.ordinal))
            if FORCE.exists() or (newest is own and len(waiting) == len(expected)):
                return []
            if waiting != reported:
                states = ", ".join(f"server-{it}: {waiting.get(it, 'unknown')}" for it in expected)
                print(f"waiting for a cluster or for all members; last commits: {states}")
                reported = waiting
            time.sleep(0.5)


def apply_accounts(connection: Any) -> None:
    """Changes only what differs, since account changes block the whole cluster."""
    database = ENV["DATABASE"]
    pattern = database.replace("_", r"\_")
    grants = {"root": "*.* TO root@'%' WITH GRANT OPTION", "app": f"`{pattern}`.* TO app@'%'"}
    stored = dict(query(connection, "SELECT User, authentication_string FROM mysql.user WHERE Host = '%'"))
    if "app" not in stored:
        query(connection, f"CREATE DATABASE IF NOT EXISTS `{database}`")
    for user, password in ("root", ENV["ROOT_PASSWORD"]), ("app", ENV["PASSWORD"]):
        digest = "*" + hashlib.sha1(hashlib.sha1(password.encode()).digest()).hexdigest().upper()
        identity = f"'%' IDENTIFIED BY PASSWORD '{digest}'"
        if user not in stored:
            query(connection, "GRANT ALL ON " + grants[user].replace("'%'", identity))
        elif stored[user] != digest:
            query(connection, f"ALTER USER {user}@{identity}")


def elect(connection: Any, node: str) -> str:
    """Claims the writer's row if its holder has left. Certification lets only one claim commit."""
    present = "BINARY node IN (SELECT BINARY node_uuid FROM mysql.wsrep_cluster_members)"
    [(epoch, holder, is_present)] = query(connection, f"SELECT epoch, node, {present} FROM kelson.writer")
    if holder == node:
        return f"primary {epoch}"
    if is_present:
        return "follower"
    query(connection, "UPDATE kelson.writer SET epoch = epoch + 1, node = %s WHERE epoch = %s", node, epoch)
    return elect(connection, node)


def certificates() -> bytes:
    return Path("tls/tls.crt").read_bytes() + Path("tls/ca.crt").read_bytes()


def supervise(server: subprocess.Popen[bytes], loaded: bytes) -> None:
    """Returns when the server has exited. Recovery and state transfers have no deadline."""
    connection = None
    deadline = None
    has_accounts = False
    while server.poll() is None:
        try:
            if not (connection and connection.open):
                connection = connect()
            deadline = deadline or time.monotonic() + QUORUM_TIMEOUT
            status = dict(query(connection, "SHOW GLOBAL STATUS LIKE 'wsrep%'"))
            own.phase = "quorum" if status.get("wsrep_cluster_status") == "Primary" else "busy"
            if own.phase == "quorum":
                deadline = time.monotonic() + QUORUM_TIMEOUT
            # It stays ready while it is a donor.
            if own.phase == "quorum" and status["wsrep_ready"] == "ON":
                checked_at = time.monotonic()
                if not own.is_ready():
                    # A causal read needs an answer from the cluster, and waits for the backlog.
                    query(connection, "SET wsrep_sync_wait = 1")
                    query(connection, "SELECT epoch FROM kelson.writer")
                    query(connection, "SET wsrep_sync_wait = 0")
                if not has_accounts:
                    apply_accounts(connection)
                    has_accounts = True
                if (current := certificates()) != loaded:
                    query(connection, "FLUSH LOCAL SSL")
                    loaded = current
                own.role, own.checked_at = elect(connection, status["wsrep_gcomm_uuid"]), checked_at
            else:
                own.role = "none"
        except pymysql.Error as error:
            own.role = "none"
            if deadline:
                print(f"cannot check the server: {error}")
        if deadline and time.monotonic() > deadline:
            print(f"restarting: the server has had no quorum, or has not answered, for {QUORUM_TIMEOUT} s")
            server.kill()
            return
        time.sleep(0.2 if own.role == "none" else 1)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    listener = Listener((ENV["HOST"], int(ENV["PORT_METRICS"])), Handler)
    threading.Thread(target=listener.serve_forever, args=(None,), daemon=True).start()
    if Path("data/backup.mbstream").exists():
        subprocess.run(["sh", "mariadb.sh", "restore"], check=True)
    flags = recover_position()
    addresses = find_cluster()
    own.phase = "busy"
    if addresses:
        DATA.mkdir(exist_ok=True)
    elif not DATA.exists():
        subprocess.run(["sh", "mariadb.sh", "initialize"], check=True)
    elif own.seqno < 0:
        sys.exit("cannot bootstrap from an incomplete copy; restore a backup")
    elif STATE.exists():
        STATE.write_text(STATE.read_text().replace("safe_to_bootstrap: 0", "safe_to_bootstrap: 1"))
    print(f"joining {addresses}" if addresses else f"bootstrapping the cluster at commit {own.seqno}")
    loaded = certificates()
    with subprocess.Popen([*SERVER, *flags, "--wsrep-cluster-address=gcomm://" + ",".join(addresses)]) as server:
        try:
            supervise(server, loaded)
        finally:
            own.phase, own.role = "busy", "none"
            server.terminate()
    sys.exit(f"mariadbd exited with {server.returncode}")


if __name__ == "__main__":
    try:
        main()
    finally:
        shutil.rmtree(SOCKETS, ignore_errors=True)
