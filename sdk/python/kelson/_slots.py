"""Keeps a task running in each of some slots, by requesting the steps of `tables.slot-plan`."""

from dataclasses import dataclass
from datetime import timedelta
from functools import lru_cache
from typing import Annotated, Any, Self

from ._codec import MS, Amount, Field
from ._demand import Demand
from ._rows import Health, KillReason, Rollout, Task
from ._seat import natural
from ._work import LAST_SLOT, Work, _How

# After a healthy life of so many ms, a failure is the first of a new row.
_STEADY = 60_000
_FUEL_OF_A_STEP = 2000
# Bits of the plan's `options`.
_PER_AGENT, _UNAVAILABLE_IS_PERCENT, _SURGE_IS_PERCENT = 1, 2, 4
_HAS_VOLUMES, _HAS_FIXED_PORT = 8, 16
# The `action` of a plan that is not a `KillReason`.
_FORGET = 4


@dataclass(frozen=True)
class Backoff:
    """The delays before a slot is retried after consecutive failures."""

    initial: Annotated[timedelta, Field("The first delay.")] = timedelta(seconds=1)
    factor: Annotated[
        float, Field("The multiplier for each further delay.", minimum=1, maximum=100)
    ] = 1.15
    max: Annotated[timedelta, Field("The maximum delay.")] = timedelta(minutes=5)

    def __post_init__(self) -> None:
        if self.max < self.initial:
            raise ValueError("max must not be shorter than initial")

    def pause(self, attempts: int) -> timedelta:
        """The pause after so many failures in a row."""
        return MS * _pause(self.initial, self.factor, self.max, attempts)

    def retry_at(self, ended: Task, min_healthy: timedelta) -> int:
        """From which cluster time on the slot of an ended task may be tried again.

        At once where a person asked it to end or its agent died under it, after a long healthy
        life, and where the first try was healthy for `min_healthy`: no loop can come of these.
        """
        if _is_forgiven(ended, min_healthy // MS):
            return ended.state_since
        return ended.state_since + _pause(self.initial, self.factor, self.max, ended.attempts)


def _is_forgiven(ended: Task, min_healthy: int) -> bool:
    """Whether the end of a task is no part of a loop, as `Backoff.retry_at` tells it."""
    if ended.is_agent_lost or (ended.is_ended_by_hand and ended.is_stop_asked):
        return True
    if not ended.raw_healthy_since:
        return False
    life = max(ended.state_since - ended.raw_healthy_since, 0)
    return life >= _STEADY or (ended.attempts <= 1 and life >= min_healthy)


@lru_cache(maxsize=256)
def _pause(initial: timedelta, factor: float, longest: timedelta, attempts: int) -> int:
    # In whole numbers, so that all languages come to the same ms.
    pause, most, thousandths = initial // MS, longest // MS, int(factor * 1000 + 0.5)
    if thousandths > 1000:
        for _ in range(1, attempts):
            if not 0 < pause < most:
                break
            pause = max(pause * thousandths // 1000, pause + 1)
    return min(pause, most)


@dataclass(frozen=True)
class Rolling:
    """How a new version is rolled out."""

    max_unavailable: Annotated[
        Amount,
        Field(
            'How many tasks may be unavailable: a number, or a percentage such as "25%". '
            "At least 1 without surge."
        ),
    ] = Amount(0)
    max_surge: Annotated[
        Amount,
        Field(
            "How many extra tasks may run during a rollout: a number, or a "
            "percentage. Ignored for tasks with volumes or fixed ports."
        ),
    ] = Amount(0)
    min_healthy_time: Annotated[
        timedelta, Field("How long a new task must be healthy to count as available.")
    ] = timedelta(seconds=5)


@dataclass(frozen=True)
class Slots:
    """Slots that are to have one task each; `count` and `per_agent` make them."""

    _count: int | None
    _backoff: Backoff
    _rolling: Rolling

    @classmethod
    def count(
        cls, count: int, *, backoff: Backoff = Backoff(), rolling: Rolling = Rolling()
    ) -> Self:
        """The slots 0 to `count` - 1, on whichever agents."""
        return cls(natural(count, "a count", LAST_SLOT + 1), backoff, rolling)

    @classmethod
    def per_agent(cls, *, backoff: Backoff = Backoff(), rolling: Rolling = Rolling()) -> Self:
        """A slot on each agent that suits the workload, whose kind says `PER_AGENT = True`.

        It has the agent's number, where that is a million at the most.
        """
        return cls(None, backoff, rolling)

    def guarded(self) -> Self:
        """Changes nothing: a working task is always kept while its successor cannot be placed."""
        return self

    def keep(self, work: Work, demand: Demand = Demand()) -> None:
        """Does what is to be done now, ends the tasks of all other slots, and says the status.

        Each of its operations stands alone: one that is refused holds up no other.
        """
        turn, how = work._turn, work._how(demand)
        if how.together or how.generation != work.row.generation:
            raise ValueError("Slots supports neither gangs nor older generations")
        if self._count is None and not work._is_per_agent:
            raise TypeError("Slots.per_agent requires a kind with PER_AGENT = True")
        group, turn.group = turn.group, 0
        try:
            waiting = _apply(self._plan(work), work, how)
        finally:
            turn.group = group
        row = turn.host.tables.slot_status(work.row.id, waiting, work.template.shape)
        health, rollout = Health(row.health[0]), Rollout(row.rollout[0])
        work.say(health, row.message[0], reason=row.reason[0], rollout=rollout)

    def _plan(self, work: Work) -> Any:
        """Asks the host for the next steps."""
        backoff, rolling = self._backoff, self._rolling
        options = (
            _PER_AGENT * (self._count is None)
            | _UNAVAILABLE_IS_PERCENT * rolling.max_unavailable.is_percent
            | _SURGE_IS_PERCENT * rolling.max_surge.is_percent
            | _HAS_VOLUMES * work.template.has_volumes
            | _HAS_FIXED_PORT * work.template.has_fixed_port
        )
        return work._turn.host.tables.slot_plan(
            work.row.id,
            self._count or 0,
            options,
            _u32(rolling.max_unavailable.value),
            _u32(rolling.max_surge.value),
            max(rolling.min_healthy_time // MS, 0),
            max(backoff.initial // MS, 0),
            _u32(int(backoff.factor * 1000 + 0.5)),
            max(backoff.max // MS, 0),
        )


def _u32(number: int) -> int:
    return min(max(number, 0), 2**32 - 1)


def _apply(plan: Any, work: Work, how: _How) -> int:
    """Requests the steps of a plan, as far as the turn's budget allows. Returns how many wait."""
    work.spend(plan.fuel[0] + _FUEL_OF_A_STEP * (len(plan.task) + len(plan.slot)))
    tasks = work.seat._cluster.tasks
    for task, action in zip(plan.task, plan.action):
        if action == _FORGET:
            work.forget(tasks[task])
        else:
            work.kill(tasks[task], action)
        if work._is_cut:
            break
    for at in plan.wake_at:
        work.wake_at(at)
    if plan.agent:
        by_agent = {agent: [slot] for slot, agent in zip(plan.slot, plan.agent)}
    else:
        by_agent = {how.agent: plan.slot} if plan.slot else {}
    return len(work._start(by_agent, how).waiting)


def clear(work: Work, tasks: list[Task], reason: KillReason) -> None:
    """Ends and forgets tasks that nobody wants."""
    for task in tasks:
        if task.has_ended:
            work.forget(task)
        elif task.is_live:
            work.kill(task, reason)
        if work._is_cut:
            return
