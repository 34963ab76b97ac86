"""Runs one scenario on the fixtures of a release, and prints what the binary reports as JSON.

Usage: observe.py SCENARIO BINARY CHECKOUT FIXTURES SCRATCH

The same code records a release and observes the current build; the Rust tests compare the two.
"""

import hashlib
import json
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from interfaces import commands, openapi_items, schema_fields, wit_items
from node import containers, packages
from reports import api, mask, state
from sandbox import OPENED_AT, ROOT, Sandbox, agent_lock, files_with_paths, wait_for
from sdk_names import declarations
from storage import control_plane, logs, volumes

KINDS = "AgentPool BackupStore Cluster CronJob Daemon Environment Framework Job Namespace Overlay Policy Route Service Source Stateful Volume"


def manifests(box: Sandbox) -> Any:
    found = {kind: schema_fields(json.loads(box.ok(f"schema {kind}"))) for kind in KINDS.split()}
    whole = schema_fields(json.loads(box.ok("schema")))
    return found | {"all kinds": {path: it for path, it in whole.items() if "metadata" in path}}


def wit(checkout: Path) -> Any:
    files = checkout.glob("wit/schemas/*.json")
    schemas = {file.name: schema_fields(json.loads(file.read_text())) for file in files}
    return {"items": wit_items(checkout / "wit"), **schemas}


def state_digest(backup: Path) -> str:
    """Hashes part 2 of a backup, which is the state in the encoding of snapshots."""
    parts: dict[int, bytes] = {}
    with backup.open("rb") as file:
        file.seek(12)
        while head := file.read(4):
            (part,) = struct.unpack("<I", head)
            while length := struct.unpack("<II", file.read(8))[0]:
                parts[part] = parts.get(part, b"") + file.read(length)
    return hashlib.sha256(parts[2]).hexdigest()


def encoding(box: Sandbox) -> Any:
    """Reads the data directories offline, where nothing raises their cluster version."""
    found = {"backup": mask(box.json("snapshot inspect ../backup.kelson"))}
    for name in ("kernel", "restored", "unstarted"):
        found[name] = mask(box.json(f"doctor --data-dir ../{name}"))
    # Only a bare snapshot can be compared by its bytes: replaying a log words the events again.
    box.ok("snapshot save ../saved --data-dir ../unstarted --without-keys")
    return found | {"encoded again": state_digest(box.root / "saved")}


def component(box: Sandbox) -> Any:
    replay = "frameworks replay --from ../witness.recording --component ../witness.wasm"
    return {
        "inspect": mask(box.json("framework inspect ../witness.wasm")),
        "replay": mask(box.json(replay)),
    }


def java(box: Sandbox) -> Any:
    """Runs the Java template's scenarios on the component that the release built from it."""
    box.repo = box.root / "greeter"
    component = "frameworks/greeter.wasm"
    return {
        "inspect": mask(box.json(f"framework inspect {component}")),
        "scenarios": mask(box.json(f"framework test --component {component}")),
    }


def openapi(box: Sandbox) -> Any:
    box.start_kernel("kernel")
    return openapi_items(json.loads(box.request("GET", "/v1/openapi.json", None, "")[1]))


def log(box: Sandbox) -> Any:
    box.start_kernel("kernel")
    reader = box.json("access whoami --credentials ../reader.credentials")
    return state(box) | {"reader": mask(reader)}


def snapshot(box: Sandbox) -> Any:
    box.start_kernel("restored")
    return state(box)


def backup(box: Sandbox) -> Any:
    box.ok(
        f"snapshot restore ../backup.kelson --data-dir ../new --name c --listen {box.env['KELSON_ADDR']}"
    )
    (box.root / "kernel/secret-keys").rename(box.root / "new/secret-keys")
    box.start_kernel("new")
    return state(box)


def built_ins(box: Sandbox) -> dict[str, str]:
    rows = box.json("frameworks")["items"]
    return {f"{it['namespace']}/{it['name']}": it["component"] for it in rows if it["builtIn"]}


def apply_saved_plan(box: Sandbox) -> bool:
    """Applies the plan with this build's scheduler digests; False if they changed meanwhile."""
    file, digests = box.root / "plan.json", built_ins(box)
    plan = json.loads(file.read_text())
    plan["components"] |= digests
    file.write_text(json.dumps(plan))
    done = box.run("apply ../plan.json")
    if done.returncode != 0 and digests == built_ins(box):
        raise RuntimeError(f"kelson apply: {done.stderr}")
    return done.returncode == 0


def resume(box: Sandbox) -> Any:
    """Starts the whole cluster again, and rolls out the saved plan."""
    (starts,) = box.root.glob("agent/volumes/*/data/starts")
    before = starts.read_text()
    with agent_lock():
        box.start_kernel("kernel")
        (box.root / "agent/trust/members").write_text(box.env["KELSON_ADDR"] + "\n")
        box.start_agent(f"--kernel {box.env['KELSON_ADDR']}")
        wait_for("the service has restarted", lambda: starts.read_text() != before)
        wait_for("the plan is applied", lambda: apply_saved_plan(box))
        wait_for("the plan is rolled out", lambda: "third" in starts.read_text())
        found = {
            "volume": starts.read_text(),
            "output of an ended task": box.ok("logs import.0"),
            "agents": {it["id"]: it["state"] for it in box.json("agents")["items"]},
            "volumes": {it["id"]: it["state"] for it in box.json("volumes -A")["items"]},
            # A manifest that is normalized differently would get a new generation.
            "generations": {
                f"{it['kind']}/{it['name']}": it["generation"]
                for it in box.json("status -A")["objects"]
            },
        }
        box.stop("agent")
    return found


OF_SOURCES: dict[str, Callable[[Path], Any]] = {
    "sdks": lambda checkout: declarations(checkout / "sdk"),
    "wit": wit,
}
# The scenarios that start from each archive.
ARCHIVES: dict[str, list[Callable[[Sandbox], Any]]] = {
    "data": [commands, manifests, encoding, component, log, snapshot, backup, api, openapi, resume],
    "java": [java],
    "node": [containers, packages],
    "storage": [logs, volumes, control_plane],
}
OF_BINARY = {it.__name__: (archive, it) for archive, group in ARCHIVES.items() for it in group}
SCENARIOS = [*OF_SOURCES, *OF_BINARY]


def observe(name: str, binary: Path, checkout: Path, fixtures: Path, scratch: Path) -> Any:
    if name in OF_SOURCES:
        return OF_SOURCES[name](checkout)
    archive, scenario = OF_BINARY[name]
    subprocess.run(["tar", "-xmf", fixtures / f"{archive}.tar.xz"], cwd=scratch, check=True)
    for file in files_with_paths(scratch):
        file.write_text(file.read_text().replace(ROOT, str(scratch)))
    with Sandbox(binary, scratch, OPENED_AT) as box:
        return json.loads(json.dumps(scenario(box)).replace(str(scratch), ROOT))


if __name__ == "__main__":
    if len(sys.argv) != 6:
        sys.exit(__doc__)
    json.dump(observe(sys.argv[1], *(Path(it).resolve() for it in sys.argv[2:])), sys.stdout)
