"""The main process of a member. It runs Patroni, which alone decides on roles."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import archive
import formation
import reachability
import settings
from clients import ERRORS, Etcd, sql, wait_for
from monitor import Monitor
from settings import ENV, MEMBER, PGDATA, TASK, OperationError, require, scope, script

# Seconds without streaming or replay after which a standby checks whether it can still catch up.
STALLED_AFTER = 20
# Seconds without a heartbeat of an upgrading primary after which the standbys resume Patroni.
UPGRADE_TTL = 30


class Server:
    def __init__(self) -> None:
        self.etcd = Etcd()
        self.installed = settings.installations()
        self.shared = settings.shared_configuration()
        self.monitor = Monitor()
        self.major = max(self.installed)
        self.patroni: subprocess.Popen[bytes] | None = None
        self.is_preferred = False
        self.has_tried_upgrade = False
        self.replayed = ("", time.monotonic())
        self.path = ENV["PATH"]

    def run(self) -> None:
        reported = None
        while True:
            try:
                if self.patroni is None:
                    self.start()
                elif self.patroni.poll() is not None:
                    sys.exit(f"Patroni exited with status {self.patroni.returncode}")
                else:
                    self.follow_signals(self.patroni)
                    self.repair_standby()
                reported = None
            except settings.ScriptError as error:
                # Exiting reports a crash loop, and retries with backoff.
                sys.exit(str(error))
            except ERRORS as error:
                if str(error) != reported:
                    reported = str(error)
                    print(reported, file=sys.stderr)
            time.sleep(1)

    def start(self) -> None:
        ENV["PATH"] = self.path
        self.major = formation.select_major(self.etcd, list(self.installed))
        ENV["PATH"] = f"{self.installed[self.major]}:{self.path}"
        formation.join(self.etcd, self.major, self.shared)
        # These describe the process and the directory of an earlier task.
        for name in ("postmaster.pid", "postmaster.opts"):
            (PGDATA / name).unlink(missing_ok=True)
        # standalone.sh sets this with ALTER SYSTEM, which would override Patroni.
        automatic = PGDATA / "postgresql.auto.conf"
        settings.output("sed", "-i", "/^synchronous_standby_names/d", automatic)
        # Crash recovery reads the configuration before Patroni has written it.
        Path("conf").mkdir(exist_ok=True)
        Path("conf/postgresql.conf").write_text(f"include '{TASK}/postgresql.conf'\n")
        Path("conf/pg_ident.conf").touch()
        settings.write_patroni_configuration(self.major, is_preferred=self.is_preferred)
        command = [sys.executable, "-m", "patroni", "patroni.json"]
        self.patroni = subprocess.Popen(command, process_group=0)

    def stop(self) -> None:
        if self.patroni is None:
            return
        # It shortens the shutdown, during which a primary takes no writes.
        checkpoint = ["psql", "-Xqc", "checkpoint", "-h", settings.socket_directory()]
        with suppress(subprocess.TimeoutExpired):
            subprocess.call([*checkpoint, "-p", ENV["PORT_SQL"]], timeout=20)
        self.patroni.terminate()
        self.patroni.wait()
        self.patroni = None
        # A paused or crashed Patroni leaves PostgreSQL running.
        if (PGDATA / "postmaster.pid").exists():
            subprocess.call(["pg_ctl", "stop", "--mode=fast", "--timeout=86400"])

    def follow_signals(self, patroni: "subprocess.Popen[bytes]") -> None:
        """Acts on the requests of tasks.py and of other members."""
        signals = self.etcd.read("_signals/")
        reachability.step_down_if_unreachable(signals)
        is_preferred = signals.get("prefer") == MEMBER
        # Until Patroni has started PostgreSQL, it may lack its signal handler.
        if is_preferred != self.is_preferred and (PGDATA / "postmaster.pid").exists():
            self.is_preferred = is_preferred
            settings.write_patroni_configuration(self.major, is_preferred=is_preferred)
            patroni.send_signal(signal.SIGHUP)
        if self.major == max(self.installed):
            return
        if self.etcd.get(f"{scope(max(self.installed))}/leader"):
            self.stop()
        elif signals.get("upgrade") == MEMBER:
            try:
                with self.etcd.heartbeat(f"_signals/alive/{MEMBER}", UPGRADE_TTL):
                    self.upgrade()
            finally:
                self.etcd.delete("_signals/upgrade")
        else:
            formation.abandon_upgrade(self.etcd, self.major, max(self.installed))

    def upgrade(self) -> None:
        """Upgrades a copy. The next start completes or abandons that, also after a crash."""
        if self.has_tried_upgrade:
            raise OperationError("the major upgrade has failed: restart this member to try again")
        formation.UPGRADING.touch()
        settings.output("sync", settings.VOLUME)
        try:
            # The standbys keep serving reads, and none is promoted.
            paused = self.etcd.configure(self.major, {"pause": True, "upgrading": MEMBER})
            wait_for(
                "all members to pause",
                lambda: all(it.get("pause") for it in self.etcd.members(self.major).values()),
            )
            is_leader = self.etcd.get(f"{scope(self.major)}/leader") == MEMBER
        finally:
            self.stop()
        self.has_tried_upgrade = is_leader
        if is_leader and script("upgrade"):
            system = settings.system_id(formation.UPGRADED)
            keys = formation.cluster_keys(max(self.installed), system, self.shared, [MEMBER])
            config = f"{scope(self.major)}/config"
            keys[config] = json.dumps(json.loads(paused) | {"upgraded_to": system})
            self.etcd.change_if(config, paused, keys)

    def repair_standby(self) -> None:
        """Copies the primary again if it has removed WAL that this standby needs."""
        now, (before, since) = time.monotonic(), self.replayed
        is_due = now - max(since, self.monitor.last_in_sync) > STALLED_AFTER
        if not is_due or not (PGDATA / "standby.signal").exists():
            return
        control = settings.output("pg_controldata")
        position = str(re.findall("Minimum recovery ending location.*", control))
        self.replayed = (position, now)
        streams = "select 1 from pg_stat_replication where application_name = %s"
        if position != before or sql("primary", streams, MEMBER):
            return
        # Patroni creates the slot again.
        drop = """select pg_drop_replication_slot(slot_name) from pg_replication_slots
            where slot_name = %s and wal_status = 'lost'"""
        sql("primary", drop, MEMBER.replace("-", "_"))
        if script("is_left_behind"):
            self.stop()
            require("copy_primary")


def terminate(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(0)


def load_renewed_certificate(*_: object) -> None:
    """A server that is not running reads the files at its next start."""
    if (PGDATA / "postmaster.pid").exists():
        subprocess.call(["pg_ctl", "reload", "--silent"])


def main() -> None:
    os.umask(0o077)
    signal.signal(signal.SIGTERM, terminate)
    # Its process ID may be another program's by now.
    (PGDATA / "postmaster.pid").unlink(missing_ok=True)
    signal.signal(signal.SIGHUP, load_renewed_certificate)
    try:
        archive.check_options()
        server = Server()
    except OperationError as error:
        sys.exit(str(error))
    threading.Thread(target=server.monitor.serve_forever, daemon=True).start()
    watch = partial(reachability.watch_primary, lambda: server.major)
    threading.Thread(target=watch, daemon=True).start()
    if ENV["ARCHIVE_URL"]:
        threading.Thread(target=server.monitor.backups.run, daemon=True).start()
    try:
        server.run()
    finally:
        server.stop()


if __name__ == "__main__":
    main()
