"""The scenarios of `storage.tar.xz`: backup repositories, log queues and the workload CA.

They need root, restic, and network and mount namespaces of their own.
"""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from node import KERNEL_PORT, prepare
from reports import mask
from sandbox import DEADLINE, Sandbox, agent_lock, wait_for

SAMPLE = Path(__file__).resolve().parent.parent / "sample/storage"
KEPT = ("kernel", "agent", "repo", ".config", "store")
SINK = ("127.0.0.1", 5514)
CLUSTER_KEY = "the key of the control plane"


def mount_store(box: Sandbox) -> None:
    """Gives the store the same URL in every scratch directory."""
    prepare(box)
    (box.root / "store").mkdir(exist_ok=True)
    Path("/mnt/store").mkdir()
    subprocess.run(["mount", "--bind", box.root / "store", "/mnt/store"], check=True)


def notes(box: Sandbox) -> list[Path]:
    return sorted(box.root.glob("agent/volumes/*/data/note"))


def populate(box: Sandbox) -> None:
    """Backs up a volume and the control plane, and queues logs for a sink that is down."""
    mount_store(box)
    shutil.copytree(SAMPLE, box.repo, dirs_exist_ok=True)
    box.git("init", "-q", "-b", "main", "--template=")
    address = f"127.0.0.1:{KERNEL_PORT}"
    box.ok(f"kernel init --data-dir ../kernel --name a --listen {address}")
    box.start_kernel("kernel", KERNEL_PORT)
    box.start_agent(f"join {address} --token {box.ok('token create --role agent')}")
    box.ok(f"config set log-sink logs url=syslog+tcp://{SINK[0]}:{SINK[1]} include=tasks")
    box.ok("secret encrypt store-key", "the key of the store")
    box.ok("secret encrypt cluster-key", CLUSTER_KEY)
    box.ok("validate")
    box.git("add", ".")
    box.git("commit", "-qm", "notes")
    box.ok("wait Service/writer --revision HEAD")
    (data,) = box.root.glob("agent/volumes/*/data")
    (data / "note").write_text("backed up")
    box.ok("backup create Volume/notes --wait")
    box.ok("backup create Cluster/backup --wait")
    (data / "note").write_text("only in the queue")
    box.ok("restart Service/writer")
    wait_for("the task has logged", lambda: "queue" in box.run("logs Service/writer").stdout)
    (data / "note").write_text("written later")
    wait_for("the line is queued", lambda: queued(box))


def queued(box: Sandbox) -> bool:
    files = (it for it in box.root.glob("agent/log-queues/**/*") if it.is_file())
    return any(b"only in the queue" in it.read_bytes() for it in files)


@contextmanager
def cluster(box: Sandbox) -> Iterator[None]:
    with agent_lock():
        box.start_kernel("kernel", KERNEL_PORT)
        box.start_agent(f"--kernel {box.env['KELSON_ADDR']}")
        yield
        box.stop("agent")


def logs(box: Sandbox) -> Any:
    """Starts the sink, which must receive what was queued for it."""
    mount_store(box)
    with socket.create_server(SINK) as sink, cluster(box):
        sink.settimeout(DEADLINE)
        connection, _ = sink.accept()
        connection.settimeout(DEADLINE)
        received = b""
        while b"only in the queue" not in received and (more := connection.recv(4096)):
            received += more
        (row,) = box.json("config list")["items"]
        return {"received": b"only in the queue" in received, "fields": row["fields"]}


def volumes(box: Sandbox) -> Any:
    """Lists the stored backups, and restores the volume from them."""
    mount_store(box)
    with cluster(box):
        wait_for("the store is readable", lambda: box.run("backup list notes").returncode == 0)
        found = {
            "workload CA": box.ok("workload-ca show"),
            "backups": mask(box.json("backup list Volume/notes")["items"]),
            "before": [it.read_text() for it in notes(box)],
        }
        box.ok("backup restore Volume/notes --yes --wait")
        return found | {"after": [it.read_text() for it in notes(box)]}


def control_plane(box: Sandbox) -> Any:
    """Recovers from a total loss, with only the store and its password."""
    mount_store(box)
    (box.root / "key").write_text(CLUSTER_KEY)
    box.ok(
        "snapshot restore --from file:///mnt/store --passphrase-file ../key --all-lost"
        f" --data-dir ../new --listen 127.0.0.1:{KERNEL_PORT}"
    )
    box.start_kernel("new", KERNEL_PORT)
    return {
        "objects": sorted(it["name"] for it in box.json("status -A")["objects"]),
        "secret": box.ok("secret show store-key"),
        "workload CA": box.ok("workload-ca show"),
    }
