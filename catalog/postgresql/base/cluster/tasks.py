"""The terminating tasks: `switchover`, and `converge`, which ends each rollout."""

import json
import sys

import archive
from clients import ERRORS, Etcd, patroni, sql, wait_for
from monitor import has_caught_up
from settings import ENV, MEMBER, OperationError, installations, scope


def switchover(etcd: Etcd) -> None:
    """Makes this task's member the primary."""

    def own() -> dict[str, object]:
        members = json.loads(patroni(MEMBER, "/cluster"))["members"]
        return next((it for it in members if it["name"] == MEMBER), {})

    members = json.loads(patroni(MEMBER, "/cluster"))["members"]
    leader = next((it["name"] for it in members if it["role"] == "leader"), None)
    if leader == MEMBER:
        return
    if ENV.get("FORCE") == "true":
        print(patroni(MEMBER, "/failover", {"candidate": MEMBER}, timeout=60))
    elif leader is None:
        raise OperationError('there is no primary; "force": true promotes and may lose writes')
    else:
        # Patroni promotes a named candidate even if it lacks WAL, and delays the other standbys.
        # A priority only breaks the tie between standbys that have all of it.
        wait_for(f"{MEMBER} to catch up", lambda: has_caught_up(MEMBER), 10)
        etcd.put("_signals/prefer", MEMBER, ttl=120)
        try:
            wait_for("its priority", lambda: own().get("tags") == {"failover_priority": 2})
            print(patroni(leader, "/switchover", {"leader": leader}, timeout=60))
        finally:
            etcd.delete("_signals/prefer")
    promoted = "select 1 where not pg_is_in_recovery()"
    wait_for(f"the promotion of {MEMBER}", lambda: sql(MEMBER, promoted), 10)


def upgrade(etcd: Etcd, old: int, new: int) -> None:
    if not etcd.get(f"{scope(new)}/initialize"):
        if leader := etcd.get(f"{scope(old)}/leader"):
            etcd.put("_signals/upgrade", leader)
        wait_for("pg_upgrade", lambda: not etcd.get("_signals/upgrade"), 3600)
        if not etcd.get(f"{scope(new)}/initialize"):
            raise OperationError(f"the major upgrade has failed; the log of {leader} says why")
    wait_for("the upgraded primary", lambda: sql("primary", "select 1"), 120)


def restart_pending(etcd: Etcd, major: int) -> None:
    """Applies lowered limits, which a standby can take only after its primary."""
    leader = etcd.get(f"{scope(major)}/leader")
    pending = [name for name, it in etcd.members(major).items() if it.get("pending_restart")]
    if leader in pending:
        print(leader, patroni(leader, "/restart", {"timeout": 300}, timeout=600))
    for name in pending:
        if name != leader:
            restart_standby(name)


def restart_standby(name: str) -> None:
    wait_for(f"{name} to catch up", lambda: has_caught_up(name), 120)
    # The restart must not replay WAL that was written with the higher limits.
    sql("primary", "checkpoint")
    position = sql("primary", "select pg_current_wal_flush_lsn() as lsn")[0]["lsn"]
    replayed = "select 1 where pg_last_wal_replay_lsn() >= %s"
    wait_for(f"{name} to replay", lambda: sql(name, replayed, position), 120)
    print(name, patroni(name, "/restart", {}, timeout=600))
    wait_for(f"{name} to catch up", lambda: has_caught_up(name), 120)


def converge(etcd: Etcd) -> None:
    majors = sorted(installations())
    if len(majors) > 1:
        upgrade(etcd, majors[0], majors[1])
    restart_pending(etcd, majors[-1])
    if ENV["ARCHIVE_URL"]:
        archive.call("probe")


if __name__ == "__main__":
    try:
        {"switchover": switchover, "converge": converge}[sys.argv[1]](Etcd())
    except ERRORS as failure:
        sys.exit(str(failure))
