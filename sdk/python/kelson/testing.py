"""Plays scenarios against a framework natively: without a build, with a debugger and coverage.

The cluster is that of `kelson framework test`, in a process of its own: `$KELSON_BIN`, or `kelson`.
"""

import json
import os
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from . import _ambient
from ._codec import Json, Refused
from ._framework import Framework
from ._host import INTERFACES, Host
from ._runner import Failed, Runner

__all__ = ["play"]


def play(framework: Framework, scenario: str | os.PathLike[str] | Mapping[str, Json]) -> str:
    """Plays a scenario, a file or `{"steps": [...]}`, and returns its transcript.

    Raises `AssertionError` where it fails. An exception of the scheduler is the cause of that, so
    that its traceback is shown.
    """
    __tracebackhide__ = True
    if isinstance(scenario, Mapping):
        request: Json = {"scenario": dict(scenario)}
    else:
        request = {"file": str(Path(scenario).resolve())}
    command = [os.environ.get("KELSON_BIN", "kelson"), "framework", "test", "--serve"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, encoding="utf-8") as process:
        session = _Session(framework, process)
        uninstall = _ambient.install(kind.spec.__module__ for kind in framework._kinds)
        try:
            end = session.play(request)
        finally:
            uninstall()
    transcript: str = end["transcript"]
    if not end["passed"]:
        raise AssertionError(f"{end['failure']}\n\n{transcript}") from session.crash
    return transcript


class _Trap(BaseException):
    """The kernel has ended the call. As in a component, the scheduler does not catch that."""


class _Session:
    """The client's side of the protocol in `sdk/README.md`."""

    def __init__(self, framework: Framework, process: "subprocess.Popen[str]") -> None:
        self._framework, self._process = framework, process
        self.crash: BaseException | None = None

    def play(self, request: Json) -> Json:
        interfaces = {name: _Interface(name, self._exchange) for name in INTERFACES}
        host = Host(**interfaces, ok=lambda it: {"ok": it}, err=lambda it: {"err": it})
        instances: dict[int, Runner] = {}
        line = self._exchange(request)
        while "export" in line:
            for dropped in line.get("dropped", ()):
                instances.pop(dropped, None)
            if line["instance"] not in instances:
                instances[line["instance"]] = Runner(self._framework, host)
            export = getattr(instances[line["instance"]], line["export"])
            line = self._exchange(self._call(export, line["arguments"]))
        return line

    def _call(self, export: Callable[..., object], arguments: list[Json]) -> Json:
        try:
            return {"ok": export(*arguments)}
        except Failed as failed:
            if not isinstance(failed.__cause__, Refused | None):
                self.crash = failed.__cause__
            return {"err": str(failed)}
        except _Trap as trap:
            return {"trap": str(trap)}

    def _exchange(self, line: Json) -> Json:
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin and stdout
        stdin.write(json.dumps(line, default=list) + "\n")
        stdin.flush()
        answer = stdout.readline()
        if not answer:
            raise ConnectionError(f"kelson exited with status {self._process.wait()}")
        return json.loads(answer)


class _Interface:
    """An imported interface, in the shape that it has in a component."""

    def __init__(self, name: str, exchange: Callable[[Json], Json]) -> None:
        self._name, self._exchange = name, exchange

    def __getattr__(self, function: str) -> Callable[..., Any]:
        name = f"{self._name}.{function.replace('_', '-')}"

        def call(*arguments: object) -> object:
            answer = self._exchange({"import": name, "arguments": arguments})
            if "trap" in answer:
                raise _Trap(answer["trap"])
            result = answer["result"]
            if isinstance(result, dict):
                return SimpleNamespace(**{key.replace("-", "_"): it for key, it in result.items()})
            return bytes(result) if name == "state.get" and result is not None else result

        return call
