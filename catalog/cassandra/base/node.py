"""Usage: node.py nodetool ARGUMENT...
The manifest calls the other commands.

Cassandra identifies a node by its address and storage port, and cannot advertise another port than
it binds. So nodes use host ports instead of virtual IPs, and find each other through the members
that were running when they started. A host ID contains its member's ordinal, which lets a member
with an empty volume find its predecessor in the ring.

`replace_address` works only if both nodes have the same storage port: the new node also announces
the old address without its port, completes that with its own, and aborts on the mismatch. Otherwise,
a replacement bootstraps with the tokens just below its predecessor's. It thereby takes over the
same ranges, and `retire` removes a predecessor that owns next to nothing.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import repairs
import snapshots

ENV = os.environ
ORDINAL = int(ENV["ORDINAL"])
# A seed skips bootstrap, so only the first node and those that have joined may be their own seed.
SEED = Path("data/seed")
RACK = Path("data/rack")
CLASSES = Path("data/classes")
AUTHENTICATION = ENV["AUTHENTICATION"] == "true"
TOKENS = 16
MIN_NODES = 3
LIBS = Path("dist" if Path("dist").is_dir() else "/opt/cassandra/lib")
CLASS_PATH = f".:{CLASSES}:{LIBS}/*:exporter/*"
JAVA = [
    "java/bin/java",
    "@modules.options",
    "-cp",
    CLASS_PATH,
    "-Dlogback.configurationFile=logback.xml",
]
SHORT_LIVED = ["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog.level=WARN"]


def members(port: str) -> list[str]:
    """HOST:PORT by ordinal; empty for a member that was not running when this task started."""
    return ENV[f"PEERS_NODE_{port}"].split(",")


def endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def storage_host(host: str, ordinal: int) -> str:
    """Separates members on loopback, where a restart could give one the former port of another."""
    return f"127.0.1.{ordinal + 1}" if host.startswith("127.") else host


def ring(address: str) -> list[dict[str, Any]]:
    """The nodes that own tokens, as the member with this metrics address knows them."""
    connection = HTTPConnection(address, timeout=10)
    connection.request("GET", "/ring")
    with connection.getresponse() as response:
        if response.status != 200:
            raise ConnectionError(response.read().decode().strip())
        return list(json.load(response))


def known_nodes() -> list[dict[str, Any]]:
    """The rings of all other members that respond. Exits if none does."""
    found = []
    for ordinal, address in enumerate(members("METRICS")):
        if address and ordinal != ORDINAL:
            try:
                found += ring(address)
            except (OSError, HTTPException) as error:
                print(f"node-{ordinal} at {address} does not respond: {error}", flush=True)
    return found or sys.exit(
        "cannot read the ring, because no other member responds; "
        "if they still run package 1.0.0, skip this member in the plan update"
    )


def own(nodes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The nodes of this member's current and earlier volumes."""
    return [node for node in nodes if node["member"] == ENV["MEMBER"]]


def tokens_below(peers: list[dict[str, Any]]) -> list[int]:
    """A replacement that was itself lost leaves runs of adjacent tokens; each run yields one."""
    taken = {int(token) for peer in peers for token in peer["tokens"]}
    return sorted({token - 1 for token in taken} - taken)


def write_durably(path: Path, content: bytes) -> None:
    with path.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def choose_rack(lost: list[dict[str, Any]]) -> str:
    """A node cannot change its rack, and a replacement needs its predecessor's for the same ranges."""
    if not RACK.exists() or not RACK.read_text():
        # Data without the file is from package 1.0.0.
        by_zone = ENV["RACKS"] == "zone" and not Path("data/data").exists()
        rack = ENV.get("KELSON_ZONE", ENV["MEMBER"]) if by_zone else ENV["MEMBER"]
        write_durably(RACK, (lost[0]["rack"] if lost else rack).encode())
    return RACK.read_text()


def security() -> str:
    """The lines of cassandra.yaml for TLS and authentication."""
    settings: dict[str, object] = {}
    # The option's value is also the certificate's directory.
    if tls := ENV["TLS"]:
        common = {
            "ssl_context_factory": {
                "class_name": "org.apache.cassandra.security.PEMBasedSslContextFactory"
            },
            "keystore": f"{tls}/combined.pem",
            "truststore": f"{tls}/ca.crt",
            "accepted_protocols": ["TLSv1.3", "TLSv1.2"],
            "optional": tls != "require",
        }
        settings["client_encryption_options"] = {**common, "enabled": True}
        settings["server_encryption_options"] = {
            **common,
            "internode_encryption": "none" if tls == "accept" else "all",
            "require_client_auth": True,
        }
    if tls == "require":
        settings["internode_authenticator"] = {"class_name": "kelson.Daemon$Peers"}
    if AUTHENTICATION:
        settings |= {"authenticator": "PasswordAuthenticator", "authorizer": "CassandraAuthorizer"}
        # Refreshed in the background, so that requests do not wait for a replica of system_auth.
        for cache in ("roles", "permissions"):
            settings |= {f"{cache}_validity": "60s", f"{cache}_update_interval": "2s"}
    return "\n".join(f"{key}: {json.dumps(value)}" for key, value in settings.items())


def jmx_password_file(name: str) -> str:
    """Holds a digest of the password, because the format has no quoting."""
    path = Path(name)
    if not path.exists():
        path.touch(0o600)
        path.write_text(f"admin {hashlib.sha256(ENV['PASSWORD'].encode()).hexdigest()}\n")
    return name


def compile_daemon() -> None:
    sources = b"".join(
        it.read_bytes() for it in [Path("Daemon.java"), *sorted(Path().glob("*.lock"))]
    )
    stamp = CLASSES / "sources"
    if stamp.exists() and stamp.read_bytes() == sources:
        return
    shutil.rmtree(CLASSES, ignore_errors=True)
    javac = ["java/bin/javac", *(f"-J{it}" for it in SHORT_LIVED), "-proc:none"]
    subprocess.run([*javac, "-cp", CLASS_PATH, "-d", CLASSES, "Daemon.java"], check=True)
    subprocess.run(["sync", *CLASSES.rglob("*")], check=True)
    stamp.write_bytes(sources)


def configure(seeds: list[str], tokens: list[int], nodes: list[dict[str, Any]]) -> None:
    """Cassandra uses `tokens` only until it has joined, and allocates its own if there are none."""
    rack = choose_rack(own(nodes))
    racks = {rack, *(node["rack"] for node in nodes)}
    host = storage_host(ENV["KELSON_HOST_ADDRESS"], ORDINAL)
    if SEED.exists():
        seeds = [*seeds, f"{host}:{ENV['PORT_STORAGE']}"]
    Path("cassandra-rackdc.properties").write_text(f"dc=datacenter1\nrack={rack}\n")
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
# The allocator rejects three replicas on two racks.
allocate_tokens_for_local_replication_factor: {2 if len(racks) == 2 and len(nodes) > 1 else 3}
default_keyspace_rf: {min(3, len(members("STORAGE")))}
# Former addresses of members stay in gossip as down, so a restart uses all of this.
block_for_peers_timeout_in_secs: {int(ENV["RING_DELAY"]) // 3}
commitlog_sync: periodic
commitlog_sync_period: 10s
storage_compatibility_mode: NONE
{security()}
{Path("extra.yaml").read_text()}""")


def serve() -> None:
    snapshots.prepare_volume()
    compile_daemon()
    if len(members("STORAGE")) == 1:
        SEED.touch()
    seeds = []
    for ordinal, address in enumerate(members("STORAGE")):
        if address and ordinal != ORDINAL:
            host, port = address.rsplit(":", 1)
            seeds.append(f"{storage_host(host, ordinal)}:{port}")
    replacing, nodes = [], []
    if SEED.exists():
        # For the first node, even spacing saves the ring delay that allocation waits for.
        tokens = [(2 * index + 1 - TOKENS) * 2**63 // TOKENS for index in range(TOKENS)]
    else:
        nodes = known_nodes()
        lost = own(nodes)
        tokens = tokens_below(lost)
        addresses = ",".join({peer["address"] for peer in lost})
        host = storage_host(ENV["KELSON_HOST_ADDRESS"], ORDINAL)
        if addresses == endpoint(host, int(ENV["PORT_STORAGE"])):
            tokens, replacing = [], [f"-Dcassandra.replace_address_first_boot={addresses}"]
        elif lost:
            print(f"taking over the ranges of {addresses}", flush=True)
            replacing = [
                # Streams from the surviving replicas, instead of the one that gives up a range.
                "-Dcassandra.consistent.rangemovement=false",
                f"-Dcassandra.skip_schema_check_for_endpoints={addresses}",
            ]
    configure(seeds, tokens, nodes)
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
        # Measuring the default of 100,000 sample rows takes a fifth of the start.
        "-Dcassandra.memtable_row_overhead_computation_step=5000",
        f"-Dcassandra.jmx.local.port={ENV['PORT_JMX']}",
        f"-Dcom.sun.management.jmxremote.authenticate={ENV['AUTHENTICATION']}",
        f"-Dcom.sun.management.jmxremote.password.file={jmx_password_file('server.password')}",
        f"-Dcassandra.ring_delay_ms={delay}",
        f"-Dcassandra.broadcast_interval_ms={2 * delay}",
        # A joining node that is silent for half of this is dropped.
        f"-Dcassandra.gossip_quarantine_delay_ms={max(2 * delay, 30_000)}",
        f"-Dcassandra.gossip_settle_min_wait_ms={delay // 6}",
        *([] if seeds else ["-Dcassandra.skip_wait_for_gossip_to_settle=0"]),
        *replacing,
        *ENV["JVM_OPTIONS"].split(),
    ]
    if (interval := repairs.seconds(ENV["REPAIR_INTERVAL"])) and os.fork() == 0:
        count = len(members("STORAGE"))
        repairs.follow_schedule(nodetool(*repairs.ARGUMENTS), interval, ORDINAL / count)
    os.execv(JAVA[0], [*JAVA, *options, "kelson.Daemon"])


def nodetool(*arguments: str) -> list[str]:
    port = ENV.get("PORT_JMX") or members("JMX")[ORDINAL].rpartition(":")[2]
    if not port:
        sys.exit(f"{ENV['MEMBER']} is not running")
    login = (
        ["-u", "admin", "-pwf", jmx_password_file("nodetool.password")] if AUTHENTICATION else []
    )
    return [
        *JAVA,
        *SHORT_LIVED,
        "org.apache.cassandra.tools.NodeTool",
        "-p",
        port,
        *login,
        *arguments,
    ]


def retire() -> None:
    """Removes this member's predecessors, and repairs its ranges.

    Bootstrap copies each range from one replica, which may have missed a write that the predecessor
    and another replica acknowledged. The repair puts such writes on a quorum again.
    """
    address = members("METRICS")[ORDINAL] or sys.exit(f"{ENV['MEMBER']} is not running")
    for node in own(ring(address)):
        if not node["local"]:
            subprocess.run(nodetool("removenode", node["id"]), check=True)
    os.execv(JAVA[0], nodetool("repair", "--full", "--ignore-unreplicated-keyspaces"))


def decommission() -> None:
    """Streams this node's data to the others, unless it is among the first KEEP."""
    keep = int(ENV["KEEP"])
    if keep < MIN_NODES:
        sys.exit(f"KEEP must be at least {MIN_NODES}, the default replication factor")
    if keep <= ORDINAL:
        leave()


def leave() -> None:
    """Succeeds only once no other member has this one in its ring."""
    if own(known_nodes()):
        subprocess.run(nodetool("decommission"), check=True)
        # nodetool also succeeds while an earlier call is still streaming.
        if own(known_nodes()):
            sys.exit(f"{ENV['MEMBER']} is still in the ring")


def snapshot() -> None:
    snapshots.drop()
    subprocess.run(nodetool("snapshot", "--tag", snapshots.TAG), check=True)
    snapshots.COMPLETE.touch()


def drop_snapshot() -> None:
    snapshots.drop()


if __name__ == "__main__":
    if sys.argv[1] == "nodetool":
        os.execv(JAVA[0], nodetool(*sys.argv[2:]))
    commands = [serve, retire, decommission, leave, snapshot, drop_snapshot]
    {command.__name__: command for command in commands}[sys.argv[1]]()
