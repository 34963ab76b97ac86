"""Keeps a task running in each of some slots.

It restarts with pauses, rolls new versions out, moves tasks off agents that are drained, and says
how that goes. Its decisions, their order and its sentences are those of every other SDK.
"""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from datetime import timedelta
from functools import lru_cache
from itertools import compress, islice, repeat
from operator import eq, itemgetter
from typing import Annotated, Self

from ._codec import MS, Amount, Field
from ._demand import Demand
from ._rows import (
    DRAINING,
    ENDED,
    LOST,
    NOT_LIVE,
    SILENT,
    STOP_ASKED,
    UNHEALTHY,
    Health,
    KillReason,
    Task,
    TaskState,
)
from ._seat import natural
from ._successors import Successors
from ._work import LAST_SLOT, Work, _How

# From which try in a row on a slot counts as failing.
_FAILING = 3
# After a healthy life of so many ms, a failure is the first of a new row.
_STEADY = 60_000
# A look takes on as many busy slots as this fuel is enough for beside its tasks: all of 1,000 with
# two tasks each. The others have their turn when those have come to rest.
_FUEL_OF_A_SURVEY = 110_000_000
_FEWEST_BUSY = 100
_FUEL_OF_A_TASK = 12_000
_FUEL_OF_A_SLOT = 2000
_FUEL_OF_A_BUSY_TASK = 43_000

_SLOT, _AGENT, _HEALTHY_SINCE = (
    itemgetter(Task._fields.index(name)) for name in ("slot", "agent", "raw_healthy_since")
)
# Template, state, health, flags and deadline, of which a workload has few combinations.
_CONDITION = itemgetter(slice(Task._fields.index("template_id"), None))
# What a task says of a slot in which it is alone.
_BUSY, _STARTING, _WORKING, _OUTDATED = range(4)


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
        group, turn.group = turn.group, 0
        try:
            _Keeping(work, self).keep(how)
        finally:
            turn.group = group


@dataclass(slots=True)
class _Held:
    """What a slot holds about which something may have to be done."""

    slot: int
    # A task that is as it should be, and one that is to be replaced.
    fresh: Task | None = None
    stale: Task | None = None
    # The youngest task that has ended, where it ran the version that is wanted.
    last_try: Task | None = None
    is_ending: bool = False
    is_proved: bool = False
    is_stale_working: bool = False


class _Keeping:
    """One look at the slots of a workload.

    Most slots are empty, or hold one task about which nothing is to be done. Those are sorted and
    counted in bulk, at a fraction of the fuel that the others take, which are called busy.
    """

    def __init__(self, work: Work, slots: Slots) -> None:
        count, backoff, rolling = slots._count, slots._backoff, slots._rolling
        self.guard = Successors(work, count is None)
        self.work, self.backoff, self.rolling = work, backoff, rolling
        self.unready = work.seat._cluster.unready
        self.proof = rolling.min_healthy_time // MS
        self.is_per_agent = count is None
        self.can_move = not self.is_per_agent and not work.template.has_volumes
        # The agents of the slots about which something is done now, and the other slots.
        self.agents, self.closed = _slots_of_agents(work) if count is None else ({}, set())
        self.open = set(self.agents if count is None else range(count))
        total = len(self.open) + len(self.closed)
        is_alone = work.template.has_volumes or work.template.has_fixed_port
        self.most_surge = 0 if is_alone else rolling.max_surge.ceil_of(total)
        self.most_away = max(rolling.max_unavailable.floor_of(total), int(self.most_surge == 0))
        self.busy: list[_Held] = []
        self.proved = self.stale = 0
        # Slots that count against what may be away. One that never had room does not.
        self.away: list[int] = []
        # These count as well: it may be the new version that has cut their agents off.
        self.silent: list[int] = []

    def keep(self, how: _How) -> None:
        work, tasks = self.work, self.work.tasks
        work.spend(_FUEL_OF_A_SLOT * len(self.open))
        slots = list(map(_SLOT, tasks))
        busy = self._survey(slots) if tasks else []
        held = [tasks[bisect_left(slots, slot) : bisect_right(slots, slot)] for slot in busy]
        work.spend(_FUEL_OF_A_BUSY_TASK * sum(map(len, held)))
        for slot, own in zip(busy, held):
            if slot in self.open:
                self._weed(slot, own)
            else:
                self._leave(slot, own)
        starts = sorted([*self.open.difference(slots), *self._roll()])
        if self.is_per_agent:
            by_agent = {self.agents[slot]: [slot] for slot in starts}
        else:
            by_agent = {how.agent: starts} if starts else {}
        self._say(len(work._start(by_agent, how).waiting))

    def _survey(self, slots: list[int]) -> list[int]:
        """Counts the slots that are not busy, and returns the others in order."""
        tasks = self.work.tasks
        conditions = list(map(_CONDITION, tasks))
        known = {it: self._sort(task) for it, task in dict(zip(conditions, tasks)).items()}
        sorts = list(map(known.__getitem__, conditions))

        def those(sort: int) -> set[int]:
            is_there = sort in known.values()
            return set(compress(slots, map(eq, sorts, repeat(sort)))) if is_there else set()

        busy = those(_BUSY) | set(slots) - self.open
        busy.update(compress(slots, map(eq, slots, slots[1:])))
        if self.unready:
            busy.update(compress(slots, map(self.unready.__contains__, map(_AGENT, tasks))))
        if self.work._restarts_in_place:
            busy.update(it.slot for it in tasks if it.attempts > _FAILING and self._is_looping(it))
        working, outdated = those(_WORKING), those(_OUTDATED)
        # Each of these that is replaced takes from what may be away or beside it, in their order.
        queued, limit = sorted(outdated - busy), self.most_away + self.most_surge
        if queued:
            placeable = (it for it in queued if self.guard.fit(tasks[bisect_left(slots, it)]))
            queued = list(islice(placeable, limit)) or queued
        next_in_turn = queued[:limit]
        most = (_FUEL_OF_A_SURVEY - _FUEL_OF_A_TASK * len(tasks)) // (2 * _FUEL_OF_A_BUSY_TASK)
        first = sorted(busy.union(next_in_turn))[: max(most, _FEWEST_BUSY)]
        self.stale = len((outdated & self.open).difference(first))
        self.away += those(_STARTING) - busy
        self.away += (busy & self.open).difference(first, working, outdated)
        self._prove(slots, working - busy)
        return first

    def _sort(self, task: Task) -> int:
        if not task.is_live or task.raw_health == UNHEALTHY or task.raw_deadline:
            return _BUSY
        # Since when it is healthy is no part of its condition, and is looked at by `_prove`.
        is_working = task._replace(raw_healthy_since=1).is_working
        if task.template_id == self.work.row.template_id:
            return _WORKING if is_working else _STARTING
        return _OUTDATED if is_working else _BUSY

    def _prove(self, slots: list[int], working: set[int]) -> None:
        """Counts slots with one task that works as proved, where it has done so for long enough."""
        own = list(map(working.__contains__, slots))
        since = list(map(_HEALTHY_SINCE, compress(self.work.tasks, own)))
        before = self.work.seat.now - self.proof
        young = {it for it in set(since) if not 0 < it <= before}
        unproved = list(compress(compress(slots, own), map(young.__contains__, since)))
        self.away += unproved
        self.proved += len(since) - len(unproved)
        if young := young - {0}:
            self.work.wake_at(min(young) + self.proof)

    def _leave(self, slot: int, tasks: list[Task]) -> None:
        """Leaves a slot alone whose agent takes no tasks now, and clears one that is not wanted."""
        work = self.work
        if slot in self.closed:
            new = (it for it in reversed(tasks) if it.template_id == work.row.template_id)
            task = next(new, None)
            if task and (
                task.raw_state == LOST or (task.is_live and self.unready.get(task.agent) in SILENT)
            ):
                self.silent.append(slot)
        elif not work._is_cut:
            clear(work, tasks, KillReason.SCALED_DOWN)

    def _weed(self, slot: int, tasks: list[Task]) -> None:
        """Ends what no slot may hold, and forgets what nobody needs to see."""
        work, unready, current = self.work, self.unready, self.work.row.template_id
        held = _Held(slot)
        ended = None
        for task in reversed(tasks):
            if task.raw_state in ENDED:
                if ended:
                    work.forget(task)
                else:
                    ended = task
            elif task.raw_state in NOT_LIVE or task.raw_flags & STOP_ASKED:
                held.is_ending = True
            elif task.raw_health == UNHEALTHY and unready.get(task.agent) not in SILENT:
                work.kill(task, KillReason.UNHEALTHY)
                held.is_ending = True
            elif task.template_id != current or (
                self.can_move and (task.raw_deadline or unready.get(task.agent) == DRAINING)
            ):
                held.stale = self._better(held, held.stale, task) if held.stale else task
            else:
                held.fresh = self._better(held, held.fresh, task) if held.fresh else task
        fresh, stale = held.fresh, held.stale
        if fresh and fresh.is_working and unready.get(fresh.agent) not in SILENT:
            held.is_proved = work._has_come(fresh.raw_healthy_since + self.proof)
        if stale and stale.is_working and unready.get(stale.agent) not in SILENT:
            held.is_stale_working = True
        if held.is_proved:
            self.proved += 1
            if ended and not (fresh and self._may_crash_again(fresh, ended)):
                work.forget(ended)
            elif ended and ended.template_id == current:
                held.last_try = ended
        else:
            if ended and ended.template_id == current:
                held.last_try = ended
            if not held.is_stale_working:
                self.away.append(slot)
        if fresh and fresh.attempts > _FAILING and self._is_looping(fresh):
            held.last_try = fresh
        self.busy.append(held)

    def _is_restarted(self, task: Task | None) -> bool:
        """Whether a live task has been restarted in place."""
        return bool(task and self.work._restarts_in_place and self.work.seat.end_of(task))

    def _is_looping(self, task: Task) -> bool:
        return self._is_restarted(task) and not (
            task.is_working and self.work._has_come(task.raw_healthy_since + _STEADY)
        )

    def _is_on_trial(self) -> bool:
        """Whether the new version has yet to work in a slot that has tried it."""
        tried = (it for it in self.busy if it.fresh or it.last_try)
        starting = set(self.away).difference(it.slot for it in self.busy)
        return bool(starting) or any(not it.is_proved for it in tried)

    def _may_crash_again(self, fresh: Task, ended: Task) -> bool:
        return (
            fresh.attempts > _FAILING
            and 0 < ended.raw_healthy_since <= ended.state_since - self.proof
            and not self.work._has_come(fresh.raw_healthy_since + _STEADY)
        )

    def _better(self, held: _Held, younger: Task, older: Task) -> Task:
        """Ends one of two tasks, and returns the other: the one that works stays."""
        is_older_better = older.is_working and not younger.is_working
        self.work.kill(younger if is_older_better else older)
        held.is_ending = True
        return older if is_older_better else younger

    def _roll(self) -> list[int]:
        """Ends the tasks that may be replaced now; gives the busy slots that are to start one."""
        work, rolling = self.work, self.rolling
        away, surge = self.most_away - len(self.silent) - len(self.away), self.most_surge
        if surge:
            surge -= len(self.silent)
            surge -= sum(bool(it.fresh) + bool(it.stale) + it.is_ending > 1 for it in self.busy)
        guard = self.guard
        guard.is_pending = any(
            not it.fresh and not it.is_stale_working and not self._is_restarted(it.stale)
            for it in self.busy
        )
        starts = []
        for held in self.busy:
            is_empty = not held.fresh and not held.is_ending
            if stale := held.stale:
                if self.unready.get(stale.agent) in SILENT:
                    continue
                if held.is_proved or not (held.is_stale_working or self._is_restarted(stale)):
                    work.kill(stale)
                    continue
                if not held.is_stale_working:
                    if not self._is_on_trial() and guard.may_stop(stale):
                        work.kill(stale)
                        continue
                elif is_empty and away > 0 and guard.may_stop(stale):
                    away -= 1
                    work.kill(stale)
                    continue
                if not is_empty or surge <= 0:
                    continue
                surge -= 1
            elif not is_empty:
                continue
            ended = held.last_try
            if not ended or work._has_come(self.backoff.retry_at(ended, rolling.min_healthy_time)):
                starts.append(held.slot)
        return starts

    def _say(self, waiting: int) -> None:
        work, wanted = self.work, len(self.open)
        stale = self.stale + len([held for held in self.busy if held.stale])
        tries = [held.last_try for held in self.busy if held.last_try]
        looping = (it for it in tries if it.attempts >= _FAILING and not _is_forgiven(it, 0))
        failing = next(looping, None)
        message = f"{self.proved} of {wanted} tasks are healthy"
        if stale:
            message += f", {stale} to be replaced"
            if away := self.silent or self.away:
                message += f" once {work.name}.{min(away)} is healthy"
        if waiting:
            message += f", {waiting} waiting for {work.template.shape}"
        if self.closed:
            message += f"; unreachable or draining agents skipped: {len(self.closed)}"
        if failing:
            what = "ended" if failing.state is TaskState.FINISHED else "failed"
            times = failing.attempts - failing.is_live
            message += f"; {work.name}.{failing.slot} has {what} {times} times in a row"
            end = work.seat.end_of(failing) or ""
            work.say(Health.DEGRADED, f"{message}: {end}", reason="CrashLoop")
        elif self.guard.blocked is not None:
            message += f"; {work.name}.{self.guard.blocked} keeps running: no capacity for a"
            message += f" successor of {work.template.shape}"
            work.say(Health.DEGRADED, message, reason="Unplaceable")
        elif waiting:
            work.say(Health.PROGRESSING, message, reason="Waiting")
        elif self.proved < wanted or stale:
            work.say(Health.PROGRESSING, message, reason="Starting")
        elif not wanted and self.closed:
            work.say(Health.PROGRESSING, message, reason="NoAgent")
        elif not wanted and self.is_per_agent:
            work.say(Health.HEALTHY, "no agent is eligible", reason="NoAgent")
        else:
            work.say(Health.HEALTHY, message)


def _slots_of_agents(work: Work) -> tuple[dict[int, int], set[int]]:
    """The slots of the agents that take tasks now, each with its agent, and those of the others."""
    if not work._is_per_agent:
        raise TypeError("Slots.per_agent requires a kind with PER_AGENT = True")
    agents = work.suitable_agents()
    slots = dict(zip(agents, agents))
    if max(agents, default=0) > LAST_SLOT:
        homes = work.volumes()
        own = {agent: slot for slot, agent in homes.items() if agent}
        own.update((task.agent, task.slot) for task in work.tasks)
        taken = {*homes, *map(_SLOT, work.tasks), *agents}
        free = (slot for slot in range(LAST_SLOT, -1, -1) if slot not in taken)
        for agent in agents:
            if agent > LAST_SLOT:
                slots[agent] = own[agent] if agent in own else next(free)
    open_slots = dict(compress(zip(slots.values(), agents), agents.values()))
    return open_slots, set(slots.values()).difference(open_slots)


def clear(work: Work, tasks: list[Task], reason: KillReason) -> None:
    """Ends and forgets tasks that nobody wants."""
    for task in tasks:
        if task.has_ended:
            work.forget(task)
        elif task.is_live:
            work.kill(task, reason)
        if work._is_cut:
            return
