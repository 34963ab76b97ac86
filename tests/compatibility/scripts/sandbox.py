"""Runs a Kelson binary in a scratch directory, on loopback, at a chosen date."""

import fcntl
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any, Self

# 2024-06-01 00:00 UTC. Fixtures are captured at this date and opened half an hour later. Their
# certificates have expired in real time, so a dependency on the real date fails immediately.
CAPTURED_AT = 1_717_200_000
OPENED_AT = CAPTURED_AT + 1800
DEADLINE = 240
# Replaces the scratch directory in stored JSON files and in observations.
ROOT = "@ROOT@"
X509_V_FLAG_NO_CHECK_TIME = 0x200000
# A preloaded library that shifts the wall clock by SHIFT seconds.
CLOCK = """
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = (int)syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += SHIFT;
    }
    return result;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return result ? *result = now.tv_sec : now.tv_sec;
}
"""


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.2)


@contextmanager
def agent_lock() -> Iterator[None]:
    """An agent's cgroup is named after its stored identity, so only one copy may run at a time."""
    with Path(tempfile.gettempdir(), f"kelson-fixture-agent-{os.getuid()}.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def files_with_paths(root: Path) -> list[Path]:
    """Lists the stored files that can name the scratch directory."""
    return [*root.glob("agent/**/*.json"), *root.glob(".config/**/*.json")]


class Sandbox:
    """Owns the processes that it starts, and stops them at the end of a `with` block."""

    def __init__(self, binary: Path, root: Path, now: int) -> None:
        self.binary, self.root, self.repo = binary, root, root / "repo"
        self.repo.mkdir(exist_ok=True)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        clock, source = root / "clock.so", root / "clock.c"
        source.write_text(CLOCK)
        shift = f"-DSHIFT={now - int(time.time())}"
        subprocess.run(["cc", "-shared", "-fPIC", shift, "-o", clock, source], check=True)
        self.env = {
            "PATH": "/usr/local/bin:/usr/bin:/bin",
            "HOME": str(root),
            "USER": "fixture",
            "XDG_CACHE_HOME": str(root / "cache"),
            "LD_PRELOAD": str(clock),
            "KELSON_ADDR": f"127.0.0.1:{free_port()}",
            "GIT_CONFIG_NOSYSTEM": "1",
        }
        for role in ("AUTHOR", "COMMITTER"):
            self.env[f"GIT_{role}_NAME"] = "fixture"
            self.env[f"GIT_{role}_EMAIL"] = "fixture@example.com"
            self.env[f"GIT_{role}_DATE"] = f"{CAPTURED_AT} +0000"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        for name in reversed(list(self.processes)):
            self.stop(name)
            if error:
                log = (self.root / f"{name}.log").read_text()
                print(f"{name}: {log[-3000:]}", file=sys.stderr)

    def run(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command in the repository; arguments are separated by spaces."""
        return subprocess.run(
            [self.binary, *command.split()],
            cwd=self.repo,
            env=self.env,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )

    def ok(self, command: str, stdin: str = "") -> str:
        done = self.run(command, stdin)
        if done.returncode != 0:
            raise RuntimeError(
                f"kelson {command}: exit {done.returncode}\n{done.stdout}{done.stderr}"
            )
        return done.stdout

    def json(self, command: str) -> Any:
        return json.loads(self.ok(f"{command} -o json"))

    def git(self, *arguments: str) -> None:
        env = {**self.env, "PATH": os.environ["PATH"]}
        subprocess.run(["git", *arguments], cwd=self.repo, env=env, stdout=sys.stderr, check=True)

    def start(self, name: str, command: str, supervised: bool = True) -> None:
        """Starts a kernel or an agent. If supervised, it exits with us and ignores its settings."""
        with (self.root / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                [self.binary, *command.split(), *["--supervised"] * supervised],
                cwd=self.root,
                env=self.env,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )

    def start_kernel(self, directory: str, port: int = 0) -> None:
        address = self.env["KELSON_ADDR"] = f"127.0.0.1:{port or free_port()}"
        self.env["KELSON_CREDENTIALS"] = str(self.root / directory / "admin.credentials")
        # A release without a per-user cache shares it through this link.
        cache, link = self.root / "cache/kelson/components", self.root / directory / "components"
        cache.mkdir(parents=True, exist_ok=True)
        if not link.is_symlink():
            shutil.rmtree(link, ignore_errors=True)
            link.symlink_to(cache)
        self.start("kernel", f"kernel --data-dir {directory} --listen {address} --repo repo")

        def is_ready() -> bool:
            if self.processes["kernel"].poll() is not None:
                raise RuntimeError("the kernel has exited")
            # Also waits until the member's recorded address is the new one.
            return address in self.run("members -o json").stdout

        wait_for("the kernel answers", is_ready)

    def start_agent(self, flags: str, capacity: str = "--cpus 2 --memory 1Gi --disk 1Gi") -> None:
        capacity += " --resource gpus=0 --attribute zone=a"
        self.start("agent", f"agent {flags} --data-dir agent --name one {capacity} --stop-tasks")

    def stop(self, name: str) -> None:
        process = self.processes.pop(name)
        process.terminate()
        process.wait(DEADLINE)

    def request(self, method: str, path: str, body: str | None, caller: str) -> tuple[int, bytes]:
        """Sends an HTTP request as the owner of the data directory `caller`, or as the admin."""
        credentials = json.loads(Path(self.env["KELSON_CREDENTIALS"]).read_text())
        identity = self.root / "admin.pem"
        identity.write_text(credentials["certificate"])
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=credentials["authorities"])
        tls.load_cert_chain(self.root / caller / "trust/identity.pem" if caller else identity)
        tls.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
        connection = HTTPSConnection(self.env["KELSON_ADDR"], context=tls, timeout=DEADLINE)
        try:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            is_endless = path.startswith("/v1/watch")
            return response.status, response.readline() if is_endless else response.read()
        finally:
            connection.close()
