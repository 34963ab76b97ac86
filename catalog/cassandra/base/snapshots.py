"""Backups copy the volume while it has a snapshot, and a restored member starts from that.

The live SSTables in a backup can be incomplete, because compaction continues during the copy.
"""

import os
import shutil
import subprocess
from pathlib import Path

TAG = "kelson-backup"
VOLUME = Path("data")
COMPLETE = VOLUME / "snapshot-complete"
# Backups exclude this file.
ORIGINAL = VOLUME / "original"


def drop() -> None:
    COMPLETE.unlink(missing_ok=True)
    for snapshot in VOLUME.glob(f"data/*/*/snapshots/{TAG}"):
        shutil.rmtree(snapshot)


def load() -> None:
    """Leaves the snapshot intact, so that it can be repeated after a crash."""
    for segment in VOLUME.glob("commitlog/*"):
        segment.unlink()
    descriptions = shutil.ignore_patterns("manifest.json", "schema.cql")
    for table in VOLUME.glob("data/*/*/"):
        for entry in table.iterdir():
            if entry.is_file():
                entry.unlink()
            elif entry.name.startswith("."):  # A secondary index
                shutil.rmtree(entry)
        if (snapshot := table / "snapshots" / TAG).exists():
            shutil.copytree(
                snapshot, table, ignore=descriptions, copy_function=os.link, dirs_exist_ok=True
            )
    subprocess.run(["sync", "-f", VOLUME], check=True)


def prepare_volume() -> None:
    if not ORIGINAL.exists():
        if COMPLETE.exists():
            load()
        ORIGINAL.touch()
        subprocess.run(["sync", VOLUME], check=True)
    drop()
