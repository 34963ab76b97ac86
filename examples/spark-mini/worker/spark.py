"""Datasets in partitions, and the driver and the workers that compute them.

A program hands its main function to `run`. A dataset is a recipe, and nothing is computed until
`collect` or `count` asks for it. Then the recipe is cut into stages wherever rows change partition
or are cached. The scheduler gets the shape of the stages; workers fetch their code from the driver.
"""

import glob
import itertools
import os
import pickle
import sys
import traceback
import weakref
import zlib
from collections.abc import Callable
from dataclasses import dataclass, replace

import wire


class JobFailed(Exception):
    """A partition could not be computed, however often it was tried."""


@dataclass(frozen=True)
class Inputs:
    """What one partition is computed from."""

    partition: int
    shuffled: list  # For each shuffle that the stage reads, the rows that are this partition's.
    cached: list | None


@dataclass(frozen=True, eq=False)
class Stage:
    """Makes a block of each partition of a dataset."""

    id: int
    dataset: "Dataset"
    compute: Callable  # From Inputs to a block.

    def parents(self):
        return filter(None, [*self.dataset.shuffles, self.dataset.cached])

    def shape(self):
        it = self.dataset
        shape = {"id": self.id, "partitions": it.partitions}
        if it.shuffles:
            shape["shuffles"] = [stage.id for stage in it.shuffles]
        if it.cached:
            shape["cached"] = it.cached.id
        return shape


@dataclass(frozen=True, eq=False)
class Dataset:
    """Rows in partitions. Its functions must give the same whenever they are called again."""

    driver: "Driver"
    partitions: int
    rows: Callable  # From Inputs to the rows of a partition.
    shuffles: tuple = ()
    cached: Stage | None = None

    def mapPartitions(self, function):
        rows = self.rows
        return replace(self, rows=lambda inputs: function(iter(rows(inputs))))

    def map(self, function):
        return self.mapPartitions(lambda rows: map(function, rows))

    def flatMap(self, function):
        return self.map(function).mapPartitions(lambda rows: itertools.chain.from_iterable(rows))

    def filter(self, function):
        return self.mapPartitions(lambda rows: filter(function, rows))

    def reduceByKey(self, function, partitions=None):
        """Of (key, value), one row for each key. Rows are combined before they travel, too."""
        partitions = partitions or self.partitions
        shuffle = self.mapPartitions(lambda rows: _combine(rows, function))._shuffle(partitions)
        rows = lambda inputs: _combine(inputs.shuffled[0], function)
        return Dataset(self.driver, partitions, rows, (shuffle,))

    def join(self, other, partitions=None):
        """Of (key, a) and (key, b), a row (key, (a, b)) for each pair with the same key."""
        partitions = partitions or max(self.partitions, other.partitions)
        shuffles = self._shuffle(partitions), other._shuffle(partitions)
        return Dataset(self.driver, partitions, lambda inputs: _join(*inputs.shuffled), shuffles)

    def cache(self):
        """The same rows, which stay in the workers' memory while the program has a use for them."""
        stage = self._stage(list)
        self.driver.cached.add(stage)
        return Dataset(self.driver, self.partitions, lambda inputs: inputs.cached, cached=stage)

    def collect(self):
        """All rows, in the driver: a shuffle into one partition."""
        shuffle = self._stage(lambda rows: [pickle.dumps(list(rows))])
        whole = Dataset(self.driver, 1, lambda inputs: inputs.shuffled[0], (shuffle,))
        return self.driver.run(whole._stage(list))

    def count(self):
        return sum(self.mapPartitions(lambda rows: [sum(1 for _ in rows)]).collect())

    def _shuffle(self, partitions):
        return self._stage(lambda rows: _scatter(rows, partitions))

    def _stage(self, finish):
        rows = self.rows
        return Stage(next(self.driver.ids), self, lambda inputs: finish(rows(inputs)))


def _combine(rows, function):
    combined = {}
    for key, value in rows:
        combined[key] = function(combined[key], value) if key in combined else value
    return combined.items()


def _join(left, right):
    values = {}
    for key, value in right:
        values.setdefault(key, []).append(value)
    return ((key, (one, other)) for key, one in left for other in values.get(key, ()))


def _scatter(rows, partitions):
    parts = [[] for _ in range(partitions)]
    for row in rows:
        # Not by `hash`, which differs from one process to the next.
        parts[zlib.crc32(repr(row[0]).encode()) % partitions].append(row)
    return [pickle.dumps(part) for part in parts]


def _lines(files, begin, end):
    """The lines that begin in a range of bytes, where all files count as one."""
    for path, size in files:
        if begin < size and end > 0:
            with open(path, "rb") as file:
                if begin > 0:
                    file.seek(begin - 1)
                    file.readline()
                place = file.tell()
                for line in file:
                    if place >= end:
                        break
                    place += len(line)
                    yield line.decode(errors="replace").rstrip("\r\n")
        begin, end = begin - size, end - size


def _inputs(order, cached=None):
    def rows(stage, holders):
        for block, holder in enumerate(holders):
            yield from wire.fetch(order["peers"][holder], stage, block, order["partition"])

    shuffled = [rows(stage, holders) for stage, holders in order["inputs"]]
    return Inputs(order["partition"], shuffled, cached)


class Driver:
    """Where datasets begin, and jobs are run: one at a time."""

    def __init__(self):
        self.scheduler = wire.Scheduler()
        self.ids = itertools.count(1)
        self.cached = weakref.WeakSet()
        self.code = b""
        wire.serve(lambda: self.code)

    def textFile(self, pattern, partitions):
        """The lines of all files that match. Every task must find them at the same paths."""
        paths = sorted(filter(os.path.isfile, glob.glob(pattern, recursive=True)))
        if not paths:
            raise FileNotFoundError(pattern)
        files = [(path, os.path.getsize(path)) for path in paths]
        step = sum(size for _, size in files) // partitions + 1
        rows = lambda it: _lines(files, it.partition * step, (it.partition + 1) * step)
        return Dataset(self, partitions, rows)

    def run(self, last):
        # What is cached is listed whether this job reads it or not, so that it is kept.
        found, open_ = set(), [last, *self.cached]
        while open_:
            stage = open_.pop()
            if stage not in found:
                found.add(stage)
                open_.extend(stage.parents())
        stages = sorted(found, key=lambda stage: stage.id)
        self.code = wire.pack({it.id: (it.compute, it.shape().get("cached")) for it in stages})
        said = {"job": [stage.shape() for stage in stages]}
        while "failed" not in (order := self.scheduler.ask(said)):
            try:
                return last.compute(_inputs(order))
            except wire.Missing as missing:
                said = {"missing": missing.args[0]}
        raise JobFailed(order["failed"])


class Worker:
    """Computes one block after another, and hands parts of them to whoever asks."""

    def __init__(self):
        self.driver = self.job = None
        self.code, self.blocks = {}, {}
        wire.serve(lambda stage, partition, part: self.blocks[stage, partition][part])

    def run(self):
        scheduler, said = wire.Scheduler(), None
        while True:
            order = scheduler.ask(said)
            try:
                self.compute(order)
                said = "done"
            except wire.Missing as missing:
                said = {"missing": missing.args[0]}
            except Exception as error:
                traceback.print_exc()
                said = {"failed": ascii(error)[:500]}

    def compute(self, order):
        if (self.driver, self.job) != (order["driver"], order["job"]):
            self.code = wire.fetch(order["driver"])
            kept = self.code if self.driver == order["driver"] else ()
            self.blocks = {key: it for key, it in self.blocks.items() if key[0] in kept}
            self.driver, self.job = order["driver"], order["job"]
        stage, partition = order["stage"], order["partition"]
        compute, cached = self.code[stage]
        inputs = _inputs(order, cached and self.blocks[cached, partition])
        self.blocks[stage, partition] = compute(inputs)


def run(main):
    """In the driver, calls `main` with a Driver and the program's arguments. Else it works."""
    sys.stdout.reconfigure(line_buffering=True)
    if os.environ["KELSON_SLOT"] == "0":
        main(Driver(), *sys.argv[1:])
    else:
        Worker().run()
