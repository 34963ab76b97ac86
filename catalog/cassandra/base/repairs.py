"""Repairs a member's primary ranges once in each interval, so that deleted rows cannot return.

The members' turns are spread evenly over the interval. A turn that was missed or has failed is made
up for. The modification time of a file in the volume is the end of the last successful repair.
"""

import re
import subprocess
import time
from pathlib import Path

REPAIRED = Path("data/repaired")
ARGUMENTS = ("repair", "--full", "--partitioner-range", "--ignore-unreplicated-keyspaces")
UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
MAX_DELAY = 3600


def seconds(duration: str) -> float:
    return sum(int(count) * UNITS[unit] for count, unit in re.findall(r"(\d+)([a-z]+)", duration))


def follow_schedule(command: list[str], interval: float, share: float) -> None:
    """`share` is the part of each interval that passes before this member's turn."""
    if not REPAIRED.exists():
        REPAIRED.touch()
    delay = 30
    while True:
        time.sleep(delay)
        now = time.time()
        turn = now - (now - share * interval) % interval
        if REPAIRED.stat().st_mtime >= turn:
            continue
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode == 0:
            REPAIRED.touch()
            delay = 30
            print("the scheduled repair is complete", flush=True)
        else:
            delay = min(2 * delay, MAX_DELAY)
            output = (result.stdout + result.stderr)[-2000:]
            print(f"the scheduled repair has failed; retrying in {delay} s: {output}", flush=True)
