"""The task's environment, and Patroni's configuration."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

ENV = os.environ
MEMBER = ENV["MEMBER"]
REPLICAS = int(ENV["REPLICAS"])
TASK = Path.cwd()
VOLUME = TASK / "data"
PGDATA = VOLUME / "cluster"
DOMAIN = f"{ENV['ZONE']}.kelson-task.internal"
ETCD_HOSTS = [f"member-{it}.{ENV['ETCD']}.{DOMAIN}:2379" for it in range(3)]
PREFIX = f"/postgresql/{ENV['NAME']}/"
# Patroni takes these only from etcd, because all members must agree on them.
SHARED_PARAMETERS = (
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "track_commit_timestamp",
    "wal_keep_size",
    "wal_level",
)


class OperationError(Exception):
    """An error whose message is meant for the operator."""


class ScriptError(OperationError):
    """A failed operation on the data, which is too costly to retry without backoff."""


def output(*command: str | Path) -> str:
    environment = {**ENV, "LC_ALL": "C"}
    result = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    if result.returncode != 0:
        raise OperationError(f"{command[0]} failed: {result.stderr.strip()}")
    return result.stdout.strip()


def script(*arguments: str, name: str = "postgresql.sh") -> bool:
    return subprocess.call(["bash", name, *arguments]) == 0


def require(*arguments: str, name: str = "postgresql.sh") -> None:
    if not script(*arguments, name=name):
        raise ScriptError(f"`{name} {arguments[0]}` failed; the log above says why")


def seconds(duration: str) -> int:
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
    return int(sum(int(n) * units[unit] for n, unit in re.findall(r"(\d+)([a-z]+)", duration)))


def host_of(member: str) -> str:
    return f"{member}.{ENV['NAME']}.{DOMAIN}"


def socket_directory() -> str:
    return Path("socket-directory").read_text().strip()


def system_id(directory: Path) -> str | None:
    """The identifier that all copies of a database share, or None without a database."""
    try:
        return str(int.from_bytes((directory / "global/pg_control").read_bytes()[:8], "little"))
    except FileNotFoundError:
        return None


def installations() -> dict[int, Path]:
    """The directories of the installed major versions."""
    programs = (TASK / "dist-previous/bin/postgres", Path(shutil.which("postgres") or "postgres"))
    return {
        int(re.findall(r"\d+", output(it, "--version"))[0]): it.parent
        for it in programs
        if it.exists()
    }


def scope(major: int) -> str:
    """Each major version is a Patroni cluster of its own."""
    return f"{ENV['NAME']}-{major}"


def parameter(name: str) -> str:
    """Reads a setting with PostgreSQL's parser, which also validates the option `config`."""
    return output("postgres", "-C", name, "-D", TASK)


def shared_configuration() -> dict[str, Any]:
    return {
        # Patroni's minimum. A primary demotes itself within loop_wait + 2 * retry_timeout.
        "ttl": 20,
        "loop_wait": 2,
        "retry_timeout": 9,
        "primary_start_timeout": seconds(ENV["FAIL_OVER_AFTER"]),
        "synchronous_mode": "quorum",
        "synchronous_mode_strict": REPLICAS > 1,
        "synchronous_node_count": max(1, (REPLICAS - 1) // 2),
        "failsafe_mode": True,
        # The quorum protects commits. A lag limit would only block a failover during a bulk load.
        "maximum_lag_on_failover": 2**62,
        "ignore_slots": [{"type": "logical"}],
        "postgresql": {"parameters": {it: parameter(it) for it in SHARED_PARAMETERS}},
    }


def write_patroni_configuration(major: int, *, is_preferred: bool) -> None:
    ca, cert, key = (str(TASK / it) for it in ("etcd-ca.crt", "patroni.crt", "patroni.key"))
    # The password stays in the environment, which PostgreSQL's replication inherits.
    login = {"username": "kelson"}
    parameters = {"unix_socket_directories": socket_directory(), "hba_file": f"{TASK}/hba.conf"}
    if parameter("max_slot_wal_keep_size") == "-1":
        parameters["max_slot_wal_keep_size"] = "4GB"
    if ENV["ARCHIVE_URL"]:
        parameters["archive_mode"] = "always"
        parameters["archive_command"] = 'cd "$TASK_DIRECTORY" && bash patroni.sh archive %p'
        if parameter("archive_timeout") == "0":
            parameters["archive_timeout"] = "60s"
    configuration = {
        "namespace": PREFIX,
        "scope": scope(major),
        "name": MEMBER,
        "log": {"deduplicate_heartbeat_logs": True, "traceback_level": "DEBUG"},
        "etcd3": {"hosts": ETCD_HOSTS, "protocol": "https", "cacert": ca, "cert": cert, "key": key},
        "restapi": {
            "listen": f"{ENV['HOST']}:{ENV['PORT_PATRONI']}",
            "connect_address": f"{host_of(MEMBER)}:8008",
            "cafile": ca,
            "certfile": cert,
            "keyfile": key,
            "verify_client": "required",
        },
        "ctl": {"cacert": ca, "certfile": cert, "keyfile": key},
        "postgresql": {
            "listen": f"{ENV['HOST']}:{ENV['PORT_SQL']}",
            "connect_address": f"{host_of(MEMBER)}:5432",
            "data_dir": str(PGDATA),
            # Outside the volume, because the files name the task's directory.
            "config_dir": f"{TASK}/conf",
            "custom_conf": f"{TASK}/postgresql.conf",
            "pgpass": f"{socket_directory()}/pgpass",
            "authentication": {"superuser": login, "replication": login},
            "use_unix_socket": True,
            "use_unix_socket_repl": True,
            "use_pg_rewind": True,
            "remove_data_directory_on_rewind_failure": True,
            "create_replica_methods": ["copy"],
            "copy": {"command": "bash postgresql.sh copy_primary", "no_params": True},
            "parameters": parameters,
        },
        "watchdog": {"mode": "off"},
        "tags": {"failover_priority": 2 if is_preferred else 1},
    }
    Path("patroni.new").write_text(json.dumps(configuration, indent=2))
    Path("patroni.new").replace("patroni.json")
