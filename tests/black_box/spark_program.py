"""The program of `spark.rs`, with which it talks through the files of a folder."""

import json
import os
import time
from pathlib import Path

import kmeans
import spark
import wordcount


def gate(folder, name, is_open):
    """Passes partitions on once it is open; writes down who has brought each."""
    log = folder / name

    def passes(rows):
        with log.open("a") as file:
            file.write(f"{os.getpid()}\n")
        while not is_open(log):
            time.sleep(0.02)
        return rows

    return passes


def all_three_came(log):
    return len(set(log.read_text().split())) >= 3


def main(sc, folder):
    folder = Path(folder)
    # Each worker gets a part of what is cached, and of what is shuffled.
    lines = sc.textFile(f"{folder}/points", 6).mapPartitions(gate(folder, "parsed", all_three_came))
    points = lines.map(kmeans.parse).cache()
    centres = kmeans.improve(points, [(0, 0), (50, 50), (99, 0)])

    text = sc.textFile(f"{folder}/*.txt", 7).mapPartitions(gate(folder, "read", all_three_came))
    counts = wordcount.count(text)
    held = counts.mapPartitions(gate(folder, "held", lambda _: (folder / "killed").exists()))
    answers = {"counts": sorted(held.collect())}

    tags = sc.textFile(f"{folder}/tags", 2).map(str.split).map(tuple)
    answers["joined"] = sorted(counts.filter(lambda row: row[1] % 2).join(tags, 3).collect())
    for _ in range(3):
        centres = kmeans.improve(points, centres)
    answers["centres"] = centres
    try:
        tags.map(lambda _: 1 / 0).count()
    except spark.JobFailed as failure:
        answers["failure"] = str(failure)
    answers["tags"] = tags.count()
    (folder / "answers").write_text(json.dumps(answers))


spark.run(main)
