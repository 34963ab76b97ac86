"""Writes and reads files with Hadoop's shell, and inspects the cluster over HTTP."""

import hashlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import urlopen

NAME = os.environ["NAME"]
ZONE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
NAME_NODES = [f"name-{index}" for index in range(int(os.environ["NAME_NODES"]))]
# The SHA-256 and the HDFS checksum of each file that was written.
RECORD = Path(os.environ["SCRATCH"], "checksums.json")
BLOCK = 1 << 20
SIZES = [1, BLOCK, 3 * BLOCK + 17]


def java(*arguments):
    flags = ["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog.level=WARN"]
    subprocess.run(["java/bin/java", "-cp", "conf:dist/*", *flags, *arguments], check=True)


def shell(*arguments):
    java("org.apache.hadoop.fs.FsShell", *arguments)


def get(member, path):
    with urlopen(f"http://{member}.{NAME}.{ZONE}.kelson-task.internal:9870{path}", timeout=60) as it:
        return it.read().decode()


def bean(member, name):
    return json.loads(get(member, f"/jmx?qry=Hadoop:service=NameNode,name={name}"))["beans"][0]


def eventually(attempt):
    deadline = time.monotonic() + 150
    while True:
        try:
            return attempt()
        except (AssertionError, IndexError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def active():
    def is_active(member):
        try:
            return bean(member, "NameNodeStatus")["State"] == "active"
        except (IndexError, OSError):
            return False

    found = next(filter(is_active, NAME_NODES), None)
    assert found, "no NameNode is active"
    return found


def checksum(path):
    """What the DataNodes compute from their blocks' checksums."""
    answer = eventually(lambda: get(active(), f"/webhdfs/v1/{path}?op=GETFILECHECKSUM"))
    return json.loads(answer)["FileChecksum"]["bytes"]


def digest(file):
    return hashlib.sha256(Path(file).read_bytes()).hexdigest()


def write(folder):
    Path(folder).mkdir()
    paths = [f"{folder}/{size}" for size in SIZES]
    for path, size in zip(paths, SIZES, strict=True):
        Path(path).write_bytes(os.urandom(size))
    shell(f"-Ddfs.blocksize={BLOCK}", "-put", folder, "/")
    record = json.loads(RECORD.read_text()) if RECORD.exists() else {}
    RECORD.write_text(json.dumps(record | {it: [digest(it), checksum(it)] for it in paths}))
    print(f"wrote {len(paths)} files through {eventually(active)}")


def read():
    record = json.loads(RECORD.read_text())
    Path("copy").mkdir()
    shell("-get", *{f"/{Path(it).parent}" for it in record}, "copy")
    assert record == {it: [digest(f"copy/{it}"), checksum(it)] for it in record}
    print(f"the content and checksums of {len(record)} files are intact")


def keep_writing():
    for name in ("core-site.xml", "hdfs-site.xml"):
        Path("conf", name).unlink()
        Path("conf", name).write_text(get(active(), f"/static/{name}"))
    java("Writer.java")


def racks(*expected):
    """Each NameNode knows the zone of each DataNode."""

    def attempt():
        for member in NAME_NODES:
            nodes = json.loads(bean(member, "NameNodeInfo")["LiveNodes"]).values()
            assert sorted(it["location"] for it in nodes) == list(expected), nodes

    eventually(attempt)


def activate(member):
    if (found := eventually(active)) != member:
        admin = ["org.apache.hadoop.hdfs.tools.DFSHAAdmin", "-Ddfs.ha.automatic-failover.enabled=true"]
        java(*admin, "-failover", found, member)
    assert active() == member


def holds(member):
    """The DataNode is in service, and has blocks."""

    def attempt():
        nodes = json.loads(bean(active(), "NameNodeInfo")["LiveNodes"])
        own = [it for name, it in nodes.items() if name.startswith(f"{member}.")]
        assert any(it["adminState"] == "In Service" and it["numBlocks"] for it in own), nodes

    eventually(attempt)


def replicated():
    """The lost DataNode is declared dead, and each block has all its replicas again."""

    def attempt():
        member = active()
        state = bean(member, "FSNamesystemState")
        nodes = json.loads(bean(member, "NameNodeInfo")["LiveNodes"])
        assert state["NumLiveDataNodes"] == int(os.environ["REPLICATION"]), state
        assert all(it["numBlocks"] == state["BlocksTotal"] > 0 for it in nodes.values()), nodes
        report = get(member, "/fsck?ugi=test&path=/")
        assert "is HEALTHY" in report and "Under replicated" not in report, report
        print(f"{len(nodes)} DataNodes hold all {state['BlocksTotal']} blocks")

    eventually(attempt)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
