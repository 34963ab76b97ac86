"""The probe, natively."""

import re
from pathlib import Path

import pytest
from kelson import Json, testing

from scheduler import framework

PROJECT = Path(__file__).parent.parent
# The SDK uses `add-demand` and `sync-demand` instead. The conformance suite calls these.
KEYED_DEMAND = {
    "outcome.demand",
    "outcome.change-demand",
    "outcome.demand-agent",
    "outcome.demand-choices",
    "outcome.demand-together",
    "outcome.demand-sparing",
}


def imported_functions() -> set[str]:
    return {
        f"{interface}.{function}"
        for interface in ("tables", "outcome", "state", "clock", "limits", "log")
        for function in re.findall(
            r"([a-z-]+): func\(", (PROJECT / f".kelson/wit/{interface}.wit").read_text()
        )
    }


def test_the_probe_drives_every_imported_function(monkeypatch: pytest.MonkeyPatch) -> None:
    called = set()
    exchange = testing._Session._exchange

    def watch(session: testing._Session, line: Json) -> Json:
        called.add(line.get("import"))
        return exchange(session, line)

    monkeypatch.setattr(testing._Session, "_exchange", watch)
    testing.play(framework, PROJECT / "scenarios/probe.yaml")
    assert imported_functions() - called == KEYED_DEMAND
