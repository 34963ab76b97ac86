"""Runs scenarios natively: no build, and `breakpoint()` works."""

from pathlib import Path

import pytest
from kelson.testing import play

from scheduler import framework

SCENARIOS = sorted((Path(__file__).parent.parent / "scenarios").glob("*.yaml"))


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda path: path.stem)
def test_scenario(scenario: Path) -> None:
    play(framework, scenario)


def test_as_many_tasks_run_as_the_count_says() -> None:
    steps = [
        {"agents": {"count": 2}},
        {"apply": {"kind": "MyKind", "name": "first", "spec": {"count": 3}}},
        {"wait": "10s"},
        {"expect": {"workload": "first", "running": 3, "health": "Healthy"}},
    ]
    play(framework, {"steps": steps})
