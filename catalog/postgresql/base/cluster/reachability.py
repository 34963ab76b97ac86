"""Replaces a primary that accepts no connections from other nodes, as behind a firewall.

It still reaches etcd, so Patroni would keep it. The standbys report it there, and it asks for a
switchover, in which Patroni's quorum rules choose the successor.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

from clients import ERRORS, Etcd, patroni, sql
from settings import MEMBER, PGDATA, REPLICAS, host_of, scope

# Seconds between probes, and their timeout.
INTERVAL = 2
# Seconds without an answer after which a standby reports the primary, and for which that holds.
REPORT_AFTER = 6
# pg_isready's status for no response.
NO_RESPONSE = 2
WITNESSES = max(1, min(REPLICAS - 1, REPLICAS // 2 + 1))


def watch_primary(major: Callable[[], int]) -> None:
    """Runs in a thread, and probes while this member is a standby."""
    etcd, watched, answered, reported = Etcd(), None, 0.0, None
    while True:
        time.sleep(INTERVAL)
        try:
            is_standby = (PGDATA / "standby.signal").exists()
            leader = etcd.get(f"{scope(major())}/leader") if is_standby else None
            if leader is None or leader != watched or answers(leader):
                watched, answered = leader, time.monotonic()
            elif time.monotonic() - answered > REPORT_AFTER:
                etcd.put(f"_signals/unreachable/{MEMBER}", leader, REPORT_AFTER)
            reported = None
        except ERRORS as error:
            watched = None
            if str(error) != reported:
                reported = str(error)
                print(f"cannot watch the primary: {error}", file=sys.stderr)


def answers(member: str) -> bool:
    probe = ["pg_isready", "-q", "-t", str(INTERVAL), "-h", host_of(member)]
    return subprocess.call(probe) != NO_RESPONSE


def step_down_if_unreachable(signals: dict[str, str]) -> None:
    reports = sum(key.startswith("unreachable/") and it == MEMBER for key, it in signals.items())
    # Reports outlast a restart, which Patroni handles.
    has_served = """select 1 where not pg_is_in_recovery()
        and now() - pg_postmaster_start_time() > make_interval(secs => %s)"""
    if reports < WITNESSES or not sql(None, has_served, 2 * REPORT_AFTER):
        return
    senders = sql(None, "select pid from pg_stat_replication")
    with ThreadPoolExecutor() as pool:
        switchover = pool.submit(patroni, None, "/switchover", {"leader": MEMBER}, 60)
        while not wait([switchover], timeout=0.5).done:
            # The shutdown would wait for standbys that cannot confirm its last WAL.
            with suppress(FileNotFoundError, ProcessLookupError):
                while senders and "stopping" in (PGDATA / "postmaster.pid").read_text().split():
                    os.kill(senders.pop()["pid"], signal.SIGTERM)
        print(f"the standbys cannot connect to this primary: {switchover.result()}")
