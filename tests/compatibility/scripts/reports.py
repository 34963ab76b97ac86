"""What a running kernel reports: the values of its stored state, and the shape of its API."""

import json
import re
import time
from pathlib import Path
from typing import Any

from sandbox import OPENED_AT, Sandbox

# Fields of which only the type is compared: prose, and what depends on the build or the run.
MASKED = {"message", "hint", "description", "fuel", "shown", "transcript", "wishes"}
# Each lists stored rows.
STATE = (
    "get -A",
    "tasks -A",
    "agents",
    "volumes -A",
    "namespaces",
    "source",
    "drift -A",
    "events -A",
    "audit --last 1000",
    "access list",
    "token list",
    "secret keys",
)
OPENED = time.strftime("%Y-%m-%dT%H:%M", time.gmtime(OPENED_AT - 60))


def type_of(value: Any) -> str:
    return "number" if type(value) in (int, float) else type(value).__name__


def mask(value: Any, key: str = "") -> Any:
    """Replaces prose and times since startup, and drops the rows that were added since startup."""
    if key == "spec":
        return value
    if isinstance(value, dict):
        return {name: mask(it, name) for name, it in value.items()}
    if isinstance(value, list):
        return [
            mask(it, key) for it in value if not (isinstance(it, dict) and is_recent(it.get("at")))
        ]
    if key in ("reason", "about") and isinstance(value, str) and " " in value:
        # Either a code or a sentence; of a sentence, keep the object names and commit ids.
        return " ".join(re.findall(r"\S+/\S+|[0-9a-f]{40}", value)) if key == "about" else "<str>"
    return f"<{type_of(value)}>" if key in MASKED or is_recent(value) else value


def is_recent(value: Any) -> bool:
    return isinstance(value, str) and value[:10] == OPENED[:10] and value >= OPENED


def state(box: Sandbox) -> dict[str, Any]:
    found = {command: box.json(command) for command in STATE}
    for report in found.values():
        report.pop("index", None)
    for row in found["get -A"]["items"]:
        if row["kind"] in ("Environment", "Source"):
            # Not stored: the reconciler computes it some time after startup.
            del row["status"]
    for row in found["source"]["items"]:
        del row["health"], row["sync"]
    found["history"] = documents(box.ok("history --last 0 -o json"))
    found["scheduler state"] = box.json("frameworks call witness seen --timeout 4m")
    return {name: mask(report) for name, report in found.items()}


def documents(text: str) -> Any:
    """Parses one JSON document, or one on each line; None for any other output."""
    for candidate in (text, f"[{','.join(text.splitlines())}]"):
        try:
            return json.loads(candidate)
        except ValueError:
            continue
    return None


def fields(value: Any, path: str = "") -> set[str]:
    """Lists the path of each field. Manifests and schemas have scenarios of their own."""
    if isinstance(value, list):
        return {path}.union(*(fields(it, f"{path}[]") for it in value))
    if isinstance(value, dict) and not path.endswith((".spec", ".schema")):
        return {path}.union(*(fields(it, f"{path}.{name}") for name, it in value.items()))
    return {path}


# The flags that the changelog's breaking changes tell users to add.
UPGRADE_STEPS = {
    "resume CronJob/report": "--anyway",
    "snapshot save ../saved": "--without-keys",
}


def api(box: Sandbox) -> Any:
    """Runs probes.txt, and records each status or exit code, error code and field."""
    box.start_kernel("kernel")
    found: dict[str, Any] = {}
    for line in Path(__file__).with_name("probes.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        method, rest = line.split(" ", 1)
        if method == "kelson":
            done = box.run(f"{rest} {UPGRADE_STEPS.get(rest, '')} -o json")
            status, answer = done.returncode, documents(done.stdout)
        else:
            path, _, body = rest.partition(" ")
            method, _, caller = method.partition("@")
            status, content = box.request(method, path, body or None, caller)
            answer = documents(content.decode(errors="replace"))
        error = answer.get("error") if isinstance(answer, dict) else None
        code = {"code": error["code"]} if isinstance(error, dict) else {}
        found[line] = {"status": status, **code, **dict.fromkeys(fields(answer) - {""}, True)}
    box.stop("kernel")
    return found | {"exit code without a kernel": box.run("status").returncode}
