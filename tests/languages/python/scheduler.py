"""Drives every imported function of `wit/` through the public API of the Python SDK."""

import random
import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from os import urandom
from typing import Literal

from kelson import (
    Call,
    Change,
    Choices,
    Framework,
    Health,
    Json,
    KillReason,
    Message,
    Problem,
    Refused,
    Seat,
    Slots,
    Spec,
    Together,
    View,
    Work,
    call,
    log,
    parse,
    query,
)

import suite


@dataclass(frozen=True)
class Config:
    greeting: str = "hello"
    patience: timedelta = timedelta(seconds=1)


@dataclass(frozen=True)
class Probe(Spec):
    """Starts tasks in one way, once for each slot."""

    way: Literal["choosing", "together", "pinned", "crowd"] = "pinned"
    count: int = 1

    def validate(self, whole: Json) -> Iterator[Problem]:
        if self.count == 13:
            yield Problem("count", "is unlucky")
        if self.count == 7:
            yield from [Problem("count", "seven is unlucky")] * 101

    def tend(self, work: Work) -> None:
        seat = work.seat
        for refusal in work.refusals:
            work.keep("refused", f"{refusal.operation.name} {refusal.code.name} {refusal.slot}")
        ends = work.kept("ends", list[str]) or []
        for task in work.tasks:
            if task.has_ended and work.forget(task):
                ends.append(f"{task.state.name}: {seat.end_of(task)}")
                work.keep("ends", ends)
        slots = [] if ends else sorted(set(range(self.count)) - {it.slot for it in work.tasks})
        match self.way:
            case "choosing":
                last = Choices(8, key=lambda agent: -agent.id)
                less = {"memory": 1 << 20}
                work.start(slots, choices=last, resources=less, variables={"WAY": self.way})
            case "together":
                work.start(slots, together=Together(self.count), sparing=True, priority=1)
            case "pinned":
                work.start(slots, agent=min(work.suitable_agents()))
            case "crowd":
                # A demand of more than 100 rows is changed in parts.
                for slot in slots:
                    work.start([slot], agent=1000 + slot)
        if work.has_passed(seat.config(Config).patience, work.row.generation_since):
            work.declare_good()
        work.wake_at(datetime(2030, 1, 1, tzinfo=UTC))
        work.say(Health.HEALTHY, f"{seat.config(Config).greeting}, {work.name}; ended: {ends}")

    def hear(self, change: Change, messages: Sequence[Message]) -> None:
        for message in messages:
            change.seat.state("sums", int)[change.name] = sum(parse(list[int], message.body))
            change.send(message.task, {"heard": message.number})

    @call
    def give_up(self, change: Change, call: Call) -> Json:
        for task in change.tasks:
            change.kill(task, KillReason.SCALED_DOWN)
        change.quarantine("GivenUp")
        change.discard("refused")
        change.note("given up")
        log.info("given up")
        return {"tasks": len(change.tasks)}

    @call
    def regret(self, change: Change, call: Call) -> Json:
        change.keep("refused", "this is undone")
        raise Refused("rather not")

    @query
    def facts(self, view: View, arguments: Json) -> Json:
        seat, agent = view.seat, view.tasks[0].agent
        return {
            "machine": seat.attributes(agent)["machine"],
            "gpus": seat.agents[agent].resources["gpus"].total,
            "devices": seat.devices([agent], "gpus")[agent],
            "ids": seat.device_ids([agent], "gpus")[agent],
            "ports": [endpoint.name for endpoint in seat.endpoints(view.tasks)],
            "volumes": len(view.volumes()),
            "way": view.spec()["way"],
            "refused": view.kept("refused", str),
            "isGood": view.row.good_generation == view.row.generation,
        }


@dataclass(frozen=True)
class Everywhere(Spec):
    """Keeps a task on each agent."""

    PER_AGENT = True

    def tend(self, work: Work) -> None:
        Slots.per_agent().keep(work)


@dataclass(frozen=True)
class Many(Spec):
    """Keeps tasks running."""

    COUNT = "count"

    count: int

    def tend(self, work: Work) -> None:
        Slots.count(self.count).keep(work)


framework = Framework("probe", "0.1.0", kinds=[Probe, Everywhere, Many], config=Config)


@framework.call
def take_sums(seat: Seat, call: Call) -> Json:
    sums = seat.state("sums", int)
    taken = dict(sums)
    sums.clear()
    return {"taken": taken, "left": len(sums), "hasRoom": seat.state_left() > 0}


@framework.query
def ambient(seat: Seat, arguments: Json) -> Json:
    print("printing does no harm")
    warnings.warn("nor does a warning")
    return {
        "clocks": [
            datetime.now(UTC) == seat.wall,
            time.time() == seat.wall.timestamp(),
            time.monotonic() == seat.now / 1000,
        ],
        "today": [date.today().isoformat(), time.strftime("%F"), f"{seat.wall:%d %b}"],
        "isSeeded": random.random() == random.Random(seat.seed).random(),
        "faults": [_fault(lambda: urandom(1)), _fault(lambda: time.sleep(1))],
        "operations": seat.limits()["operations"],
        "workloads": [seat.name_of(row) for row in seat.workloads],
    }


@framework.query
def crash(seat: Seat, arguments: Json) -> Json:
    return seat.limits()["nothing"]


@framework.query
def read(seat: Seat, arguments: Json) -> Json:
    return suite.evaluate(seat._host, arguments)


def _fault(step: Callable[[], object]) -> str:
    try:
        return repr(step())
    except RuntimeError as error:
        return str(error).partition(":")[0]
