"""Continuous archiving and point-in-time recovery, with Barman's cloud commands.

The archive is ARCHIVE_URL/NAMESPACE/NAME/HISTORY. A new database, a major upgrade, a recovery and
a new password each start a history, so none overwrites the WAL of another. Barman and boto3 are
loaded only in child processes, which return their memory.
"""

import json
import shutil
import subprocess
import sys
import time
from datetime import UTC, datetime
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit

import encryption
from clients import ERRORS, sql
from settings import (
    ENV,
    PGDATA,
    TASK,
    VOLUME,
    OperationError,
    ScriptError,
    require,
    seconds,
    socket_directory,
    system_id,
)

HISTORY_FILE = "kelson-history"
# The exit status of `fetch` for a file that is not in the archive.
ABSENT = 100


def check_options() -> None:
    needed = ("ARCHIVE_URL", "ARCHIVE_ENDPOINT", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    if (ENV["ARCHIVE_URL"] or ENV["RECOVER_FROM"]) and not all(ENV[it] for it in needed):
        raise OperationError("set the options archiveUrl, archiveEndpoint and archiveAccessKey")


def url_of(instance: str) -> str:
    namespace, _, name = instance.rpartition("/")
    folder = (namespace or ENV["KELSON_NAMESPACE"]).replace("/", "_")
    return f"{ENV['ARCHIVE_URL'].rstrip('/')}/{folder}/{name}"


def own_history() -> str:
    file = PGDATA / HISTORY_FILE
    return (file.read_text() if file.exists() else str(system_id(PGDATA))) + encryption.suffix()


def call(*arguments: str) -> str:
    """Runs a command of this file in a child process."""
    command = [sys.executable, __file__, *arguments]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        raise ScriptError(
            f"`{arguments[0]}` failed for {ENV['ARCHIVE_URL']}: check the log above, "
            f"the archive options and the secret {ENV['NAME']}-archive-key"
        )
    return result.stdout


def backups_of(instance: str, *, is_strict: bool = True) -> list[dict[str, Any]]:
    """The complete base backups of all histories, oldest first."""
    found = [json.loads(it) for it in call("list", instance).splitlines()]
    readable = [it for it in found if "end" in it]
    hidden = {it["history"] for it in found} - {it["history"] for it in readable}
    if hidden and is_strict:
        raise ScriptError(f"cannot read any backup.info in {url_of(instance)}/{min(hidden)}/base")
    return sorted(readable, key=end_of)


def end_of(backup: dict[str, Any]) -> float:
    return datetime.fromisoformat(backup["end"]).timestamp()


def recover(major: int) -> bool:
    """Fills the empty data directory from the archive, if the options ask for that."""
    source, name = ENV["RECOVER_FROM"], ENV["NAME"]
    if ENV["ARCHIVE_URL"] and url_of(source) != url_of(name) and backups_of(name):
        raise ScriptError(
            f"the volumes are empty, but {url_of(name)} has backups: "
            f"set recoverFrom={name}, or another archiveUrl to start afresh"
        )
    if not source:
        return False
    backups, options, suffix = backups_of(source), [], ""
    if ENV["RECOVER_TO"] != "latest":
        try:
            target = datetime.fromisoformat(ENV["RECOVER_TO"]).astimezone(UTC)
        except ValueError as error:
            raise ScriptError(f"invalid option recoverTo: {error}") from error
        suffix = f"-to-{target:%Y%m%dT%H%M%S%f}"
        if any(suffix in it["history"] for it in backups):
            raise ScriptError(f"{source} was already recovered to this time: change recoverTo")
        backups = [it for it in backups if end_of(it) <= target.timestamp()]
        options = [f"--recovery_target_time={target}"]
    if not backups:
        raise ScriptError(f"{url_of(source)} has no base backup for recoverTo={ENV['RECOVER_TO']}")
    backup = backups[-1]
    if backup["major"] != major:
        raise ScriptError(f"the backup is of PostgreSQL {backup['major']}: set the option version")
    if not encryption.can_read(backup["history"]):
        secret = f"{source.rpartition('/')[2]}-archive-password"
        raise ScriptError(
            f"the archive is encrypted with another password: copy it with `kelson secret show "
            f"{secret} | kelson secret encrypt {name}-archive-password`, and commit"
        )
    print(f"recovering from the base backup {backup['id']} to {ENV['RECOVER_TO']}")
    ENV["RECOVER_HISTORY"] = backup["history"]
    shutil.rmtree(VOLUME / "new", ignore_errors=True)
    call("restore", backup["id"])
    history = f"{system_id(VOLUME / 'new')}-{datetime.now(UTC):%Y%m%dT%H%M%S}{suffix}"
    (VOLUME / "new" / HISTORY_FILE).write_text(history)
    require("replay", *options, name="patroni.sh")
    return True


class BaseBackups:
    """Takes base backups while this member is the primary, and applies the retention."""

    def __init__(self) -> None:
        # When the newest one ended: 0 without one, and None on a standby.
        self.newest: float | None = None
        self.history = ""
        self.is_failing = False

    def run(self) -> None:
        delay = 5
        while True:
            time.sleep(delay)
            try:
                self.take_if_due()
                delay, self.is_failing = 5, False
            except ERRORS as error:
                delay = min(delay * 2, 900)
                self.is_failing = delay > 30
                print(f"no base backup, retrying in {delay} s: {error}", file=sys.stderr)

    def take_if_due(self) -> None:
        if not (PGDATA / "postmaster.pid").exists() or (PGDATA / "standby.signal").exists():
            self.newest = None
            return
        if not self.newest or self.history != own_history():
            self.newest, self.history = 0, own_history()
            backups = backups_of(ENV["NAME"], is_strict=False)
            own = (it for it in backups if it["history"] == self.history)
            self.newest = max(map(end_of, own), default=0)
        is_due = time.time() - self.newest >= seconds(ENV["ARCHIVE_INTERVAL"])
        if is_due and sql(None, "select 1 where not pg_is_in_recovery()"):
            call("backup")
            self.newest = time.time()
            print("took a base backup")
            call("prune")


def barman(command: str, instance: str, history: str, *arguments: str) -> None:
    place = ["--endpoint-url", ENV["ARCHIVE_ENDPOINT"], url_of(instance), history]
    import_module(f"barman.clients.cloud_{command}").main([*place, *arguments])


def store(instance: str) -> Any:
    module = import_module("barman.cloud_providers.aws_s3")
    return module.S3CloudInterface(url_of(instance), endpoint_url=ENV["ARCHIVE_ENDPOINT"])


def print_backups(instance: str) -> None:
    bucket = store(instance)
    for folder in bucket.list_bucket(f"{bucket.path}/"):
        if not folder.endswith("/"):
            continue
        history = folder.split("/")[-2]
        catalog = import_module("barman.cloud").CloudBackupCatalog(bucket, history)
        for name, it in catalog.get_backup_list().items():
            if it.status == "DONE":
                end, major = it.end_time.isoformat(), it.version // 10000
                print(json.dumps({"history": history, "id": name, "end": end, "major": major}))
        for name in catalog.unreadable_backups:
            print(json.dumps({"history": history, "id": name, "unreadable": True}))


def trust_workload_ca() -> None:
    """No public CA signs the name of a store inside the cluster."""
    host, ca = urlsplit(ENV["ARCHIVE_ENDPOINT"]).hostname or "", TASK / "workload/ca.crt"
    if host.endswith((".kelson.internal", ".kelson-task.internal")) and ca.exists():
        ENV.setdefault("AWS_CA_BUNDLE", str(ca))


def main(command: str, *arguments: str) -> None:
    check_options()
    if not ENV["ARCHIVE_URL"]:
        raise OperationError("the option archiveUrl is not set")
    trust_workload_ca()
    encryption.install()
    own = (ENV["NAME"], own_history())
    source = (ENV["RECOVER_FROM"], ENV.get("RECOVER_HISTORY", ""))
    if command == "list":
        print_backups(arguments[0] if arguments else ENV["NAME"])
    elif command == "probe":
        bucket = store(ENV["NAME"])
        bucket.s3.Object(bucket.bucket_name, f"{bucket.path}/probe").put(Body=b"writable\n")
    elif command == "push":
        barman("walarchive", *own, *arguments, "--gzip")
    elif command == "backup":
        # The sandbox's /tmp counts as memory, and the task's path is too long for Barman's socket.
        ENV["TMPDIR"] = "/proc/self/cwd"
        server = ["--host", socket_directory(), "--port", ENV["PORT_SQL"]]
        barman("backup", *own, *server, "--gzip", "--immediate-checkpoint", "--jobs=1")
    elif command == "prune":
        policy = f"RECOVERY WINDOW OF {ENV['ARCHIVE_DAYS']} DAYS"
        barman("backup_delete", *own, "--retention-policy", policy)
    elif command == "restore":
        barman("restore", *source, *arguments, str(VOLUME / "new"))
    elif command == "fetch":
        try:
            barman("walrestore", *source, *arguments, "--no-partial")
        except SystemExit as status:
            sys.exit(ABSENT if status.code == 1 else status.code)


if __name__ == "__main__":
    boto = import_module("botocore.exceptions")
    try:
        main(*sys.argv[1:])
    except (OperationError, boto.BotoCoreError, boto.ClientError) as failure:
        sys.exit(str(failure))
