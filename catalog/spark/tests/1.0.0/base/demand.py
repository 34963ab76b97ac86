"""Polls the master, and reports its demand for workers to the scheduler whenever it changes."""

import http.client
import json
import math
import os
import re
import socket
import sys
import time
from typing import Any

INTERVAL = 2
# The master's JSON omits what an application asks for, so that is read from its page.
EXECUTORS = re.compile(r"Executor Limit:\s*(Unlimited|\d+)\s*\((\d+) granted\)")
CORES_LEFT = re.compile(r"granted, (-?\d+) left\)")


def get(path: str) -> str:
    master = http.client.HTTPConnection(os.environ["HOST"], int(os.environ["PORT_UI"]), timeout=30)
    try:
        master.request("GET", path)
        response = master.getresponse()
        if response.status != 200:
            raise ValueError(f"{path} has status {response.status}")
        return response.read().decode()
    finally:
        master.close()


def missing_workers(app: dict[str, Any], workers: list[dict[str, Any]]) -> float:
    """How many more workers an application could use. Infinite if it sets no limit."""
    page = re.sub(r"<[^>]*>", " ", get(f"/app/?appId={app['id']}"))
    executors = EXECUTORS.search(page)
    if not executors:
        raise ValueError(f"the page of {app['id']} has no executor limit")
    granted = int(executors[2])
    missing = math.inf if executors[1] == "Unlimited" else int(executors[1]) - granted
    if not (granted and app["cores"] and workers):
        # The size of its executors is unknown until it has one.
        return min(max(missing, 0), 1)
    cores = math.ceil(app["cores"] / granted)
    if left := CORES_LEFT.search(page):
        missing = min(missing, int(left[1]) // cores)
    fit = max(min(it["cores"] // cores, it["memory"] // app["memoryperexecutor"]) for it in workers)
    return missing if missing == math.inf else math.ceil(max(missing, 0) / max(fit, 1))


def demand(app: dict[str, Any], workers: list[dict[str, Any]]) -> float:
    """Counts an unreadable application as one worker, so that the busy list stays current."""
    try:
        return missing_workers(app, workers)
    except (OSError, ValueError, LookupError, ArithmeticError, http.client.HTTPException) as error:
        print(f"cannot read the demand of {app['id']}:", error, file=sys.stderr)
        return 1


def report() -> dict[str, Any] | None:
    """None while the master is recovering, when it does not know all executors yet."""
    state = json.loads(get("/json/"))
    if state["status"] != "ALIVE":
        return None
    workers = [it for it in state["workers"] if it["state"] == "ALIVE"]
    workers = [it for it in workers if re.fullmatch(r"tsk_\d+", it["id"])]
    busy = sorted(int(it["id"].removeprefix("tsk_")) for it in workers if it["coresused"])
    missing = sum(demand(it, workers) for it in state["activeapps"])
    missing += any(it["state"] == "SUBMITTED" for it in state["activedrivers"])
    return {"wanted": int(min(len(busy) + missing, 1_000_000)), "busy": busy}


def send(body: dict[str, Any]) -> None:
    with socket.socket(socket.AF_UNIX) as agent, agent.makefile() as answers:
        agent.settimeout(30)
        agent.connect(os.environ["KELSON_SOCKET"])
        agent.sendall(json.dumps({"body": body}).encode() + b"\n")
        answer = json.loads(answers.readline())
    if "ack" not in answer:
        raise ValueError(f"the agent answered {answer}")


def main() -> None:
    sent = None
    while True:
        time.sleep(INTERVAL)
        try:
            body = report()
            if body and body != sent:
                send(body)
                sent = body
                print("reported demand:", json.dumps(body), flush=True)
        except ConnectionRefusedError:
            pass  # The master or the agent is starting.
        except (OSError, ValueError, http.client.HTTPException) as error:
            print("cannot report demand:", error, file=sys.stderr)


if __name__ == "__main__":
    main()
