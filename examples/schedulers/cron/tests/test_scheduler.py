"""Plays scenarios natively, and reads cron lines."""

from datetime import datetime
from pathlib import Path

import pytest
from kelson.testing import play

from schedule import parse_schedule
from scheduler import framework

SCENARIOS = sorted((Path(__file__).parent.parent / "scenarios").glob("*.yaml"))


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda path: path.stem)
def test_scenario(scenario: Path) -> None:
    play(framework, scenario)


def test_a_run_that_never_gets_going_is_ended_too() -> None:
    spec = {"schedule": "*/10 * * * *", "timeout": "5m"}
    steps = [
        {"agents": {"count": 1}},
        {"slow": "3h"},
        {"apply": {"kind": "Crontab", "name": "sync", "spec": spec}},
        {"wait": "21m"},
        {"expect": {"workload": "sync", "slots": [10020], "started": 2}},
    ]
    play(framework, {"steps": steps})


@pytest.mark.parametrize(
    ("line", "after", "firing"),
    [
        ("* * * * *", "2026-01-01T00:00:59", "2026-01-01T00:01"),
        ("30 2 * * *", "2026-01-01T02:30", "2026-01-02T02:30"),
        ("*/20 9-17 * * mon-fri", "2026-01-02T17:40", "2026-01-05T09:00"),
        ("5/30 1,3 * * *", "2026-01-01T01:35", "2026-01-01T03:05"),
        ("0 0 * * 7", "2026-01-01T00:00", "2026-01-04T00:00"),
        ("0 0 13 * fri", "2026-01-09T00:00", "2026-01-13T00:00"),
        ("0 0 29 feb *", "2096-03-01T00:00", "2104-02-29T00:00"),
    ],
)
def test_a_line_fires_as_in_cron(line: str, after: str, firing: str) -> None:
    found = parse_schedule(line).after(datetime.fromisoformat(f"{after}Z"))
    assert found == datetime.fromisoformat(f"{firing}Z")


@pytest.mark.parametrize(
    "line", ["", "60 * * * *", "*/0 * * * *", "5-1 * * * *", "1,,2 * * * *", "0 0 31 apr *"]
)
def test_a_line_that_is_wrong_is_refused(line: str) -> None:
    with pytest.raises(ValueError):
        parse_schedule(line)
