"""Gives a member data that belongs to the cluster in etcd, before Patroni starts.

Patroni trusts etcd, but volumes and etcd are lost and restored independently. A member whose data
does not match copies the leader's. Without a leader it enters a census. Once all members are in
it, none runs Patroni, and the one with the best data registers that data as the cluster.
"""

import json
import re
import shutil
from typing import Any, NamedTuple

import archive
from clients import ERRORS, Etcd, sql
from settings import (
    ENV,
    MEMBER,
    PGDATA,
    REPLICAS,
    VOLUME,
    OperationError,
    require,
    scope,
    system_id,
)

DUMP = VOLUME / "dump.sql"
# standalone.sh writes it.
STANDALONE = VOLUME / "epoch"
UPGRADING = VOLUME / "upgrading"
UPGRADED = VOLUME / "upgraded"


class Claim(NamedTuple):
    """What a member has. The greatest is the best."""

    has_dump: bool
    major: int
    timeline: int
    was_primary: bool
    system: str


def own_claim() -> Claim:
    system = system_id(PGDATA)
    if system is None:
        return Claim(DUMP.exists(), 0, 0, False, "")
    segments = (it.name for it in (PGDATA / "pg_wal").iterdir())
    timelines = (int(it[:8], 16) for it in segments if re.fullmatch("[0-9A-F]{24}", it))
    major = int((PGDATA / "PG_VERSION").read_text())
    was_primary = not (PGDATA / "standby.signal").exists()
    return Claim(False, major, max(timelines, default=0), was_primary, system)


def cluster_keys(
    major: int, system: str | None, shared: dict[str, Any], candidates: list[str]
) -> dict[str, str | None]:
    """The keys of a cluster in which only these members can become the first leader."""
    sync = {"leader": candidates[0], "quorum": 0}
    if len(candidates) > 1:
        # As if their leader had failed, so Patroni compares all their WAL positions.
        voters = ",".join(candidates)
        sync = {"leader": "lost", "sync_standby": voters, "quorum": len(candidates) - 1}
    keys = {"initialize": system, "config": json.dumps(shared), "sync": json.dumps(sync)}
    return {f"{scope(major)}/{key}": value for key, value in keys.items()}


def abandon_upgrade(etcd: Etcd, old: int, new: int) -> None:
    """Resumes Patroni if this member, or a lost one, has paused it for an uncommitted upgrade.

    This and the commit both compare and change the old configuration, so only one succeeds.
    """
    key = f"{scope(old)}/config"
    paused = etcd.get(key)
    config = json.loads(paused or "{}")
    member = config.pop("upgrading", None)
    if not member or (member != MEMBER and etcd.get(f"_signals/alive/{member}")):
        return
    if old == new or not etcd.get(f"{scope(new)}/initialize"):
        resumed = json.dumps(config | {"pause": False})
        etcd.change_if(key, paused, {key: resumed, "_signals/upgrade": None})
        print(f"abandoned the major upgrade of {member}, and resumed Patroni")


def select_major(etcd: Etcd, installed: list[int]) -> int:
    """The major version to run. The old one serves until the upgrade has been committed."""
    old, new, own = min(installed), max(installed), own_claim().major
    if UPGRADING.exists():
        abandon_upgrade(etcd, old, new)
    upgraded = etcd.get(f"{scope(new)}/initialize")
    if UPGRADING.exists():
        if upgraded and upgraded == system_id(UPGRADED):
            require("switch_to", str(UPGRADED))
        elif own == old:
            shutil.rmtree(UPGRADED, ignore_errors=True)
        UPGRADING.unlink()
    if own > new or (own and own not in installed and not upgraded):
        require("use_major", str(own))
    if upgraded or own == new:
        return new
    return old if own or etcd.get(f"{scope(old)}/leader") else new


def census(etcd: Etcd, claim: Claim) -> list[str]:
    """Returns the members with the best data if this one is their first, and otherwise raises."""
    etcd.put(f"_census/{MEMBER}", json.dumps(claim), ttl=10)
    claims = {name: Claim(*json.loads(it)) for name, it in etcd.read("_census/").items()}
    names = [f"postgresql-{it}" for it in range(REPLICAS)]
    if absent := [it for it in names if it not in claims]:
        raise OperationError(f"waiting for a primary, or for {', '.join(absent)} to start")
    best = max(claims[it] for it in names)
    rivals = (it for it in claims.values() if it[:2] == best[:2])
    if any(it.system != best.system for it in rivals):
        raise OperationError("the members have different databases: delete the wrong volumes")
    candidates = [it for it in names if claims[it] == best]
    if candidates[0] != MEMBER:
        raise OperationError(f"waiting for {candidates[0]} to form the cluster")
    return candidates if best.system else [MEMBER]


def has_primary() -> bool:
    try:
        return bool(sql("primary", "select 1 where not pg_is_in_recovery()"))
    except ERRORS:
        return False


def join(etcd: Etcd, major: int, shared: dict[str, Any]) -> None:
    """Makes one attempt, and raises with the reason if the member must wait."""
    claim, keys = own_claim(), etcd.read(f"{scope(major)}/")
    migrates = STANDALONE.exists() and ENV.get("PRIMARY_MEMBER") == MEMBER and "leader" not in keys
    if claim.system == keys.get("initialize") and not migrates:
        pass
    elif "leader" in keys:
        if DUMP.exists() or not has_primary():
            raise OperationError(f"waiting for the leader {keys['leader']} to serve or to expire")
        etcd.delete(f"_census/{MEMBER}")
        require("copy_primary")
    else:
        candidates = [MEMBER] if migrates and claim.system else census(etcd, claim)
        if not claim.system:
            if PGDATA.exists() and any(PGDATA.iterdir()):
                raise OperationError("the data has no control file: restore a backup")
            if DUMP.exists() or not archive.recover(major):
                require("create")
        elif claim.major != major:
            raise OperationError("the upgraded data is lost: set the option version back")
        keys_now = cluster_keys(major, system_id(PGDATA), shared, candidates)
        etcd.change_if(f"{scope(major)}/leader", None, dict.fromkeys(etcd.read()) | keys_now)
    for marker in (DUMP, STANDALONE):
        marker.unlink(missing_ok=True)
    etcd.delete(f"_census/{MEMBER}")
    etcd.configure(major, shared)
