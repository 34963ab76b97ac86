"""Measures word count and k-means on twelve agents of this machine, of which one is killed.

    kelson framework build && python3 measure.py ~/.cargo/registry/src /usr/share/doc

The folders must have 200 MB of text. Each answer is compared with that of a plain loop, whose time
is the reference. The results go to tools/bench/results/spark-mini.json and .svg.
"""

import argparse
import collections
import contextlib
import datetime
import json
import math
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

PROJECT = Path(__file__).resolve().parent
AGENTS, TEXT_BYTES, PATIENCE = 12, 200_000_000, 900
POINTS, DIMENSIONS, CENTRES, ITERATIONS = 500_000, 10, 5, 9


def output(*command, **more):
    return subprocess.run(command, check=True, capture_output=True, text=True, **more).stdout


def wait_for(look):
    deadline = time.monotonic() + PATIENCE
    while not (found := look()):
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.5)
    return found


class Cluster:
    """A kernel that follows a copy of this project, and agents with room for one task each."""

    def __init__(self, folder, first_port):
        self.folder, self.first_port, self.repo = folder, first_port, folder / "repo"
        for part in ["frameworks", "programs", "worker", "kelson"]:
            shutil.copytree(PROJECT / part, self.repo / part)
        (self.repo / "kelson/wordcount.yaml").unlink()
        output("git", "init", "-b", "main", cwd=self.repo)
        self.commit()
        flags = ["--dev", "--listen", "127.0.0.1:0", "--repo", self.repo]
        self.kernel = self.start("kernel", "kernel", *flags)
        self.address = json.loads(self.kernel.stdout.readline())["address"]
        self.agents = {}

    def start(self, name, *arguments):
        command = ["kelson", *arguments, "--data-dir", self.folder / name]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def stop(self):
        for process in [*self.agents.values(), self.kernel]:
            process.terminate()
            process.wait()

    def commit(self):
        output("git", "add", "-A", cwd=self.repo)
        who = ["-c", "user.name=measure", "-c", "user.email=measure@example.org"]
        output("git", *who, "commit", "-m", "measure", cwd=self.repo)

    def ask(self, *arguments):
        return output("kelson", "--addr", self.address, *arguments, cwd=self.repo)

    def items(self, *arguments):
        return json.loads(self.ask(*arguments, "-o", "json"))["items"]

    def fill_up(self):
        for number in range(AGENTS):
            name, port = f"m{number}", self.first_port + 10 * number
            if name not in self.agents:
                gives = ["--cpus", "1", "--port-range", f"{port}-{port + 9}", "--stop-tasks"]
                own = ["--name", name, "--kernel", self.address]
                self.agents[name] = self.start(name, "agent", *own, *gives)
        wait_for(lambda: sum(it["state"] == "ready" for it in self.items("agents")) == AGENTS)

    def kill_machine(self, workload):
        """Ends the agent of a worker, and the worker, by SIGKILL."""
        tasks = self.items("tasks", workload)
        worker = next(it for it in tasks if it["name"] == f"{workload}.1" and it["pid"])
        name = next(it["name"] for it in self.items("agents") if it["id"] == worker["agent"])
        agent = self.agents.pop(name)
        agent.kill()
        agent.wait()
        os.kill(worker["pid"], signal.SIGKILL)

    def status(self, workload):
        objects = json.loads(self.ask("status", "-o", "json"))["objects"]
        return next((it for it in objects if it["name"] == workload), {})

    def printed(self, workload):
        with contextlib.suppress(subprocess.CalledProcessError):  # It has not started yet.
            return self.ask("logs", f"{workload}.0")
        return ""

    def run(self, name, program, *arguments, kill_when):
        """Runs a program to its end; gives what it has printed, and its last status."""
        self.fill_up()
        sources = [f"programs/{program}", "worker/spark.py", "worker/wire.py"]
        files = [{"path": Path(it).name, "source": it} for it in sources]
        spec = {
            "workers": AGENTS - 1,
            "ports": [{"name": "blocks"}],
            "resources": {"cpus": 1, "memory": "1Gi"},
            "run": {"command": "python3", "args": [program, *map(str, arguments)], "files": files},
        }
        manifest = dict(apiVersion="kelson/v1", kind="Spark", metadata={"name": name}, spec=spec)
        (self.repo / f"kelson/{name}.yaml").write_text(json.dumps(manifest))
        self.commit()
        wait_for(lambda: kill_when(name))
        self.kill_machine(name)
        wait_for(lambda: self.status(name).get("health") in ["Healthy", "Degraded"])
        printed, status = self.printed(name), self.status(name)
        print(printed, status["message"], flush=True)
        assert status["health"] == "Healthy"
        return printed, status["message"]


def gather(folders, path):
    """Writes text files of the folders into one."""
    with path.open("wb") as text:
        for file in sorted(it for folder in folders for it in folder.rglob("*") if it.is_file()):
            with contextlib.suppress(UnicodeDecodeError):
                text.write(file.read_bytes().decode().encode() + b"\n")
            if text.tell() >= TEXT_BYTES:
                return
    raise SystemExit("these folders have too little text")


def word_count(cluster, path, results):
    began, counts = time.monotonic(), collections.Counter()
    with path.open("rb") as lines:
        for line in lines:
            counts.update(line.decode().split())
    results["reference"].append(measure("word count by one loop", [time.monotonic() - began]))
    most = sorted(counts.items(), key=lambda row: (-row[1], row[0]))[:10]
    answer = "".join(f"{times} {word}\n" for word, times in most)
    answer += f"{counts.total()} words, {len(counts)} different, in "
    results["details"].update(bytes=path.stat().st_size, words=counts.total())

    def is_half_way(name):
        there = re.match(r"job 1: (\d+) of", cluster.status(name).get("message", ""))
        return there and int(there[1]) >= 22

    printed, status = cluster.run("words", "wordcount.py", path, 44, kill_when=is_half_way)
    assert printed.startswith(answer), answer
    results["measures"].append(measure("word count, an agent killed", [float(printed.split()[-2])]))
    results["details"]["word count"] = status


def k_means(cluster, path, results):
    dice = random.Random(1)
    with path.open("w") as file:
        for number in range(POINTS):
            print(*(dice.gauss(number % CENTRES, 2) for _ in range(DIMENSIONS)), file=file)
    began, times = time.monotonic(), []
    points = [tuple(map(float, line.split())) for line in path.read_text().splitlines()]
    centres = points[:CENTRES]
    for _ in range(ITERATIONS):
        near = {centre: [] for centre in centres}
        for point in points:
            near[min(centres, key=lambda centre: math.dist(point, centre))].append(point)
        centres = [tuple(map(statistics.fmean, zip(*near[it]))) for it in centres]
        times.append(time.monotonic() - began - sum(times))
    results["reference"].append(measure("k-means by one loop, first iteration", times[:1]))
    results["reference"].append(measure("k-means by one loop, later iterations", times[1:]))

    arguments = path, 22, CENTRES, ITERATIONS
    after_four = lambda name: "iteration 4 " in cluster.printed(name)
    printed, status = cluster.run("means", "kmeans.py", *arguments, kill_when=after_four)
    found = [tuple(map(float, it.split())) for it in re.findall(r"centre (.*)", printed)]
    assert all(math.dist(*pair) < 1e-6 for pair in zip(found, centres, strict=True)), centres
    times = [float(it) for it in re.findall(r"in (\S+) s", printed)]
    results["details"].update({"k-means": status, "iterationSeconds": list(times)})
    hit = times.pop(times.index(max(times[4:]), 4))
    results["measures"] += [
        measure("k-means, first iteration", times[:1]),
        measure("k-means, cached iterations", times[1:]),
        measure("k-means, the slowest iteration after an agent was killed", [hit]),
    ]


def measure(name, seconds):
    middle, most = round(statistics.median(seconds) * 1000), round(max(seconds) * 1000)
    return dict(name=name, unit="ms", samples=len(seconds), p50=middle, p99=most, max=most)


def plot(measures):
    longest, height = max(it["p50"] for it in measures), 26 * len(measures) + 10
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" width="800" height="{height}" '
    svg += 'font-family="sans-serif" font-size="13">\n'
    svg += '<rect width="100%" height="100%" fill="white"/>\n'
    for row, it in enumerate(measures):
        y, width = 26 * row + 8, round(350 * it["p50"] / longest)
        svg += f'<text x="370" y="{y + 13}" text-anchor="end">{it["name"]}</text>'
        svg += f'<rect x="380" y="{y}" width="{width}" height="18" fill="steelblue"/>'
        svg += f'<text x="{386 + width}" y="{y + 13}">{it["p50"] / 1000:.1f} s</text>\n'
    return svg + "</svg>\n"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folders", nargs="+", type=Path)
    parser.add_argument("--first-port", type=int, default=20000, help="of 120")
    parser.add_argument("--debug-build", action="store_true", help="kelson is not optimised")
    parser.add_argument("--note", action="append", default=[], help="for who reads the results")
    options = parser.parse_args()
    revision = output("git", "describe", "--always", "--dirty", "--abbrev=12", cwd=PROJECT)
    results = {
        "workload": "spark-mini",
        "what": f"word count in 44 partitions, and {ITERATIONS} iterations of k-means over "
        f"{POINTS} points of {DIMENSIONS} dimensions in 22; a driver and {AGENTS - 1} workers in "
        "Python, each on an agent of its own, all on one machine; by the driver's clock, from its "
        "start; an agent and its worker are killed when half of the text is read, and after the "
        "fourth iteration",
        "revision": revision.strip(),
        "isOptimised": not options.debug_build,
        "isQuick": False,
        "notes": options.note,
        **dict(measures=[], reference=[], breakdown=[], details={}, peakMemory=None),
    }
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        gather(options.folders, folder / "text")
        cluster = Cluster(folder, options.first_port)
        try:
            word_count(cluster, folder / "text", results)
            k_means(cluster, folder / "points", results)
        finally:
            cluster.stop()
    results["date"] = datetime.datetime.now(datetime.timezone.utc).strftime("%FT%TZ")
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    results["machine"] = {
        "cores": os.cpu_count(),
        "cpu": cpu and cpu[1],
        "kernel": os.uname().release,
        "load": round(os.getloadavg()[1], 2),
        "memory": os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
    }
    kept = PROJECT.parents[1] / "tools/bench/results/spark-mini.json"
    kept.write_text(json.dumps(results, indent=2, sort_keys=True) + "\n")
    kept.with_suffix(".svg").write_text(plot(results["measures"] + results["reference"]))


if __name__ == "__main__":
    main()
