"""Usage: node.py serve | ready | retire | decommission | verify | nodetool ARGUMENT...

Cassandra identifies a node by its address and storage port, and cannot advertise another port than
it binds. So nodes use host ports instead of virtual IPs, and find each other through the members
that were running when they started. Each member is its own rack, which lets a member with an empty
volume find its predecessor in the ring.

`replace_address` works only if both nodes have the same storage port: the new node also announces
the old address without its port, completes that with its own, and aborts on the mismatch. Instead,
a replacement bootstraps with the tokens just below its predecessor's. It thereby takes over the
same ranges, and `retire` removes a predecessor that owns next to nothing.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import cql

ENV = os.environ
ORDINAL = int(ENV["ORDINAL"])
# A seed skips bootstrap, so only the first node and those that have joined may be their own seed.
SEED = Path("data/seed")
ANNOUNCED = Path("announced")
TOKENS = 16
MIN_NODES = 3
LIBS = Path("dist" if Path("dist").is_dir() else "/opt/cassandra/lib")
JAVA = ["java", "@modules.options", "-cp", f".:{LIBS}/*", "-Dlogback.configurationFile=logback.xml"]


def members(port: str) -> list[str]:
    """HOST:PORT by ordinal; empty for a member that was not running when this task started."""
    return ENV[f"PEERS_NODE_{port}"].split(",")


def endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def storage_host(host: str, ordinal: int) -> str:
    """Separates members on loopback, where a restart could give one the former port of another."""
    return f"127.0.1.{ordinal + 1}" if host.startswith("127.") else host


def rings() -> list[list[dict[str, Any]]]:
    """The peers that each other member knows, for those that respond."""
    found = []
    for ordinal, address in enumerate(members("CQL")):
        if address and ordinal != ORDINAL:
            try:
                found.append(cql.select(address, "rack, peer, peer_port, tokens", "system.peers_v2"))
            except OSError as error:
                print(f"node-{ordinal} at {address} does not respond: {error}", flush=True)
    return found


def predecessors() -> list[dict[str, Any]]:
    """The ring's entries for this member's earlier volumes. Exits if no other member responds."""
    known = rings()
    if not known:
        sys.exit("this member has not joined the ring, and no other member responds")
    return [peer for ring in known for peer in ring if peer["rack"] == ENV["MEMBER"]]


def tokens_below(peers: list[dict[str, Any]]) -> list[int]:
    """A replacement that was itself lost leaves runs of adjacent tokens; each run yields one."""
    taken = {int(token) for peer in peers for token in peer["tokens"] or []}
    return sorted({token - 1 for token in taken} - taken)


def configure(seeds: list[str], tokens: list[int]) -> None:
    """Cassandra uses `tokens` only until it has joined, and allocates its own if there are none."""
    host = storage_host(ENV["KELSON_HOST_ADDRESS"], ORDINAL)
    if SEED.exists():
        seeds = [*seeds, f"{host}:{ENV['PORT_STORAGE']}"]
    Path("cassandra-rackdc.properties").write_text(f"dc=datacenter1\nrack={ENV['MEMBER']}\n")
    Path("cassandra.yaml").write_text(f"""\
cluster_name: "{ENV["KELSON_NAMESPACE"]}/{ENV["NAME"]}"
listen_address: "{host}"
storage_port: {ENV["PORT_STORAGE"]}
rpc_address: "{ENV["HOST"]}"
broadcast_rpc_address: "{ENV["KELSON_HOST_ADDRESS"]}"
native_transport_port: {ENV["PORT_CQL"]}
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [{{seeds: "{",".join(seeds)}"}}]
endpoint_snitch: GossipingPropertyFileSnitch
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
num_tokens: {TOKENS}
{"initial_token: " + ",".join(map(str, tokens)) if tokens else ""}
allocate_tokens_for_local_replication_factor: 3
default_keyspace_rf: {min(3, len(members("CQL")))}
# Former addresses of members stay in gossip as down, so a restart uses all of this.
block_for_peers_timeout_in_secs: {int(ENV["RING_DELAY"]) // 3}
commitlog_sync: periodic
commitlog_sync_period: 10s
storage_compatibility_mode: NONE
{Path("extra.yaml").read_text()}""")


def serve() -> None:
    if len(members("CQL")) == 1:
        SEED.touch()
    seeds = []
    for ordinal, address in enumerate(members("STORAGE")):
        if address and ordinal != ORDINAL:
            host, port = address.rsplit(":", 1)
            seeds.append(f"{storage_host(host, ordinal)}:{port}")
    replacing = []
    if SEED.exists():
        # For the first node, even spacing saves the ring delay that allocation waits for.
        tokens = [(2 * index + 1 - TOKENS) * 2**63 // TOKENS for index in range(TOKENS)]
    else:
        lost = predecessors()
        tokens = tokens_below(lost)
        if lost:
            addresses = ",".join({endpoint(peer["peer"], peer["peer_port"]) for peer in lost})
            print(f"taking over the ranges of {addresses}", flush=True)
            replacing = [
                # Streams from the surviving replicas, instead of the one that gives up a range.
                "-Dcassandra.consistent.rangemovement=false",
                f"-Dcassandra.skip_schema_check_for_endpoints={addresses}",
            ]
    configure(seeds, tokens)
    memory = int(ENV["MEMORY"][:-2]) * (1024 if ENV["MEMORY"].endswith("Gi") else 1)
    heap = min(memory // 2, 31 * 1024)
    delay = int(ENV["RING_DELAY"]) * 1000
    options = [
        f"-javaagent:{next(LIBS.glob('jamm-*.jar'))}",
        f"-Xms{heap}m",
        f"-Xmx{heap}m",
        "-XX:+ExitOnOutOfMemoryError",
        "-Dcassandra-foreground=yes",
        "-Dcassandra.storagedir=data",
        "-Dcassandra.triggers_dir=.",
        f"-Dcassandra.jmx.local.port={ENV['PORT_JMX']}",
        f"-Dcassandra.ring_delay_ms={delay}",
        f"-Dcassandra.broadcast_interval_ms={2 * delay}",
        # A joining node that is silent for half of this is dropped.
        f"-Dcassandra.gossip_quarantine_delay_ms={max(2 * delay, 30_000)}",
        f"-Dcassandra.gossip_settle_min_wait_ms={delay // 6}",
        *([] if seeds else ["-Dcassandra.skip_wait_for_gossip_to_settle=0"]),
        *replacing,
        *ENV["JVM_OPTIONS"].split(),
    ]
    os.execvp("java", [*JAVA, *options, "org.apache.cassandra.service.CassandraDaemon"])


def ready() -> None:
    """Passes once the node has joined, and every member that responds has its current address."""
    [local] = cql.select(f"{ENV['HOST']}:{ENV['PORT_CQL']}", "bootstrapped", "system.local")
    if local["bootstrapped"] != "COMPLETED":
        sys.exit(f"the node's state is {local['bootstrapped']}")
    if not ANNOUNCED.exists():
        SEED.touch()
        own = (ENV["MEMBER"], int(ENV["PORT_STORAGE"]))
        if not all(own in [(peer["rack"], peer["peer_port"]) for peer in ring] for ring in rings()):
            sys.exit("another member has not yet learned this node's address")
        ANNOUNCED.touch()


def nodetool(*arguments: str) -> list[str]:
    port = ENV.get("PORT_JMX") or members("JMX")[ORDINAL].rpartition(":")[2]
    if not port:
        sys.exit(f"{ENV['MEMBER']} is not running")
    options = ["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog.level=WARN"]
    return [*JAVA, *options, "org.apache.cassandra.tools.NodeTool", "-p", port, *arguments]


def own_address() -> str:
    """The CQL address of this member's server, for its other tasks."""
    return members("CQL")[ORDINAL] or sys.exit(f"{ENV['MEMBER']} is not running")


def retire() -> None:
    """Removes this member's predecessors, and repairs its ranges.

    Bootstrap copies each range from one replica, which may have missed a write that the predecessor
    and another replica acknowledged. The repair puts such writes on a quorum again.
    """
    address = own_address()
    [local] = cql.select(address, "host_id", "system.local")
    peers = cql.select(address, "rack, host_id", "system.peers_v2")
    lost = {peer["host_id"] for peer in peers if peer["rack"] == ENV["MEMBER"]}
    for host_id in lost - {local["host_id"], None}:
        subprocess.run(nodetool("removenode", host_id), check=True)
    os.execvp("java", nodetool("repair", "--full", "--ignore-unreplicated-keyspaces"))


def decommission() -> None:
    """Streams this node's data to the others, unless it is among the first KEEP."""
    keep = int(ENV["KEEP"])
    if keep < MIN_NODES:
        sys.exit(f"KEEP must be at least {MIN_NODES}, the default replication factor")
    if keep <= ORDINAL:
        sys.exit(subprocess.call(nodetool("decommission")))


def verify() -> None:
    """Fails if a member that a scale-down has removed is still in the ring."""
    wanted = {f"node-{ordinal}" for ordinal in range(int(ENV["NODES"]))}
    racks = {peer["rack"] for peer in cql.select(own_address(), "rack", "system.peers_v2")}
    if removed := racks - wanted - {None}:
        sys.exit(
            f"still in the ring: {', '.join(sorted(removed))}; "
            "raise nodes again, keep the volumes, and run the plan decommission"
        )


if __name__ == "__main__":
    if sys.argv[1] == "nodetool":
        os.execvp("java", nodetool(*sys.argv[2:]))
    commands = [serve, ready, retire, decommission, verify]
    {command.__name__: command for command in commands}[sys.argv[1]]()
