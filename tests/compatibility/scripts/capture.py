"""Captures the fixtures of a release; see ../README.md.

Usage: capture.py BINARY CHECKOUT OUTPUT [WITNESS_WASM]
"""

import ctypes
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from types import ModuleType
from typing import Any

import capture_node
import storage
from observe import SCENARIOS, observe
from sandbox import CAPTURED_AT, ROOT, Sandbox, files_with_paths, wait_for

SAMPLE = Path(__file__).resolve().parent.parent / "sample"
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
KEPT = (
    "kernel",
    "restored",
    "unstarted",
    "agent",
    "repo",
    ".config",
    "reader.credentials",
    "backup.kelson",
    "plan.json",
    "witness.recording",
    "witness.wasm",
)


def build_witness(binary: Path, work: Path) -> Path:
    """Builds the sample scheduler with the SDK that the release embeds."""
    subprocess.run([binary, "framework", "new", "witness"], cwd=work, check=True)
    shutil.copy(SAMPLE / "witness.rs", work / "witness/src/lib.rs")
    flags = json.dumps(
        [f"--remap-path-prefix={it}=" for it in Path.home().glob(".cargo/registry/src/*")]
    )
    (work / ".cargo").mkdir()
    config = f'build.rustflags = {flags}\n[profile.guest]\nopt-level = "z"\n'
    (work / ".cargo/config.toml").write_text(config)
    subprocess.run([binary, "framework", "build"], cwd=work / "witness", check=True)
    return work / "witness/frameworks/witness.wasm"


def commit_edition(box: Sandbox, edition: str) -> None:
    file = box.repo / "kelson/workloads.yaml"
    file.write_text(re.sub(r"EDITION: \w+", f"EDITION: {edition}", file.read_text()))
    box.git("add", ".")
    box.git("commit", "-qm", f"{edition} edition")


def populate(box: Sandbox) -> None:
    """Runs a cluster with every kind, and makes changes that leave history, drift and audit rows."""
    shutil.copytree(SAMPLE / "repo", box.repo, dirs_exist_ok=True)
    shutil.copy(box.root / "witness.wasm", box.repo)
    box.git("init", "-q", "-b", "main", "--template=")
    # Uncompressed objects let xz store the component only once.
    box.git("config", "core.compression", "0")
    box.ok(f"kernel init --data-dir ../kernel --name a --listen {box.env['KELSON_ADDR']}")
    box.start_kernel("kernel")
    address = box.env["KELSON_ADDR"]
    box.start_agent(f"join {address} --token {box.ok('token create --role agent')}")
    box.ok("secret encrypt password -n shop", "not-a-real-password")
    box.ok("validate")
    for edition in ("first", "second"):
        commit_edition(box, edition)
        box.ok("wait Service/web -n shop --revision HEAD")
    for workload in (
        "Daemon/logs",
        "Job/import",
        "Stateful/db",
        "Witness/witness",
        "Job/seed -n staging",
    ):
        box.ok(f"wait {workload}")
    box.ok("frameworks record witness")
    box.ok("frameworks call witness seen")
    box.ok("stop witness.0")
    box.ok("jobs run report")
    box.ok("suspend CronJob/report --reason maintenance")
    box.ok("set CronJob/report spec.concurrency=replace")
    box.ok("access grant deployer operator -n shop")
    box.ok("access lock retired")
    token = box.ok("token create --role reader --name dashboard --ttl 24h")
    box.ok(f"login {address} --token {token} --credentials ../reader.credentials")
    wait_for(
        "four tasks run",
        lambda: [it["state"] for it in box.json("tasks -A --live")["items"]] == ["running"] * 4,
    )
    box.ok("frameworks replay witness --component ../witness.wasm --save ../witness.recording")
    box.git("switch", "-qc", "next")
    commit_edition(box, "third")
    box.git("switch", "-q", "main")
    box.ok("plan --ref next --out ../plan.json")


def cut_power(box: Sandbox) -> None:
    """Leaves the agent's directory as after a power failure, with tasks recorded as running."""
    box.stop("kernel")
    agent, copy = box.root / "agent", box.root / "agent.copy"
    subprocess.run(["cp", "-ax", agent, copy], check=True)
    box.stop("agent")
    shutil.rmtree(agent)
    copy.rename(agent)
    for file in files_with_paths(box.root):
        text = file.read_text().replace(str(box.root), ROOT)
        text = re.sub(r'("bootId": ?)"[^"]*"', r'\1"an earlier boot"', text)
        text = re.sub(r'/sys/fs/cgroup[^"]*?/kelson/', f"{ROOT}/cgroup/", text)
        # Above the largest pid of Linux, so that no process can be mistaken for a recorded one.
        file.write_text(re.sub(r'("pid": ?)(\d+)', lambda it: f"{it[1]}{int(it[2]) + 2**22}", text))


def settle(box: Sandbox) -> None:
    """Brings the state to rest, or it would change while a test reads it."""
    box.start_kernel("kernel")
    wait_for(
        "the agent is unreachable", lambda: box.json("agents")["items"][0]["state"] == "unreachable"
    )
    box.ok("frameworks call witness seen")


def back_up(box: Sandbox) -> None:
    """Saves a backup and restores it, which gives a directory with a snapshot and a log after it."""
    box.ok("snapshot save ../backup.kelson --without-keys")
    box.stop("kernel")
    box.ok(
        f"snapshot restore ../backup.kelson --data-dir ../restored --name b --listen {box.env['KELSON_ADDR']}"
    )
    shutil.copytree(box.root / "restored", box.root / "unstarted")
    shutil.copy(box.root / "kernel/secret-keys", box.root / "restored")
    box.start_kernel("restored")
    box.ok("access grant auditor reader")


def render(value: Any, depth: int = 0) -> str:
    """Formats JSON with one line for each small value, to keep diffs readable and files short."""
    text = json.dumps(value, sort_keys=True)
    if len(text) <= 600 or not isinstance(value, (dict, list)):
        return text
    if isinstance(value, dict):
        rows = [f"{json.dumps(key)}: {render(value[key], depth + 1)}" for key in sorted(value)]
    else:
        rows = [render(item, depth + 1) for item in value]
    body = ",\n".join(" " * (depth + 1) + row for row in rows)
    return f"{text[0]}\n{body}\n{' ' * depth}{text[-1]}"


def capture_data(binary: Path, witness: Path, work: Path, output: Path) -> None:
    shutil.copy(witness, work / "witness.wasm")
    with Sandbox(binary, work, CAPTURED_AT) as box:
        populate(box)
        cut_power(box)
        settle(box)
        back_up(box)
    archive(work, KEPT, output / "data.tar.xz")


def capture_running(sample: ModuleType, binary: Path, work: Path, output: Path) -> None:
    """Archives the cluster of a sample as a power failure leaves it."""
    work.mkdir()
    (work / "cache").symlink_to(work.parent / "cache")
    with Sandbox(binary, work, CAPTURED_AT) as box:
        sample.populate(box)
        cut_power(box)
    archive(work, sample.KEPT, output / f"{work.name}.tar.xz")


def capture_java(binary: Path, work: Path, output: Path) -> None:
    subprocess.run([binary, "framework", "new", "--lang", "java", "greeter"], cwd=work, check=True)
    subprocess.run([binary, "framework", "build"], cwd=work / "greeter", check=True)
    archive(work, ("greeter/frameworks", "greeter/scenarios"), output / "java.tar.xz")


def archive(work: Path, names: tuple[str, ...], file: Path) -> None:
    options = ["--sort=name", "--owner=0", "--group=0", "--mtime=@0"]
    # Specific to this machine, and created again at startup.
    options += [f"--exclude={it}" for it in ("components", "reserve", "machine.json", "*.sock")]
    options.append("--exclude=agent/tasks/*/ns")
    subprocess.run(["tar", "-cJf", file, *options, *names], cwd=work, check=True)


def capture_scenario(name: str, binary: Path, checkout: Path, output: Path, cache: Path) -> None:
    with tempfile.TemporaryDirectory() as work:
        Path(work, "cache").symlink_to(cache)
        seen = observe(name, binary, checkout, output, Path(work))
    (output / f"{name}.json").write_text(render(seen) + "\n")


def main(binary: Path, checkout: Path, output: Path, witness: Path | None = None) -> None:
    output.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        capture_data(binary, witness or build_witness(binary, work), work, output)
        capture_java(binary, work, output)
        # The builds above download packages. Containers must not touch the host's network.
        if ctypes.CDLL(None).unshare(CLONE_NEWNET | CLONE_NEWNS) != 0:
            sys.exit("cannot create namespaces: run this as root")
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        capture_running(capture_node, binary, work / "node", output)
        capture_running(storage, binary, work / "storage", output)
        for name in SCENARIOS:
            capture_scenario(name, binary, checkout, output, work / "cache")


if __name__ == "__main__":
    if len(sys.argv) not in (4, 5):
        sys.exit(__doc__)
    main(*(Path(it).resolve() for it in sys.argv[1:]))
