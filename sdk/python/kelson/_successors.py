"""Decides whether a working task may be stopped before its successor has an offer."""

from functools import cached_property
from itertools import islice

from ._rows import DRAINING, Task
from ._work import Work

# Bits of `suitable-flags`.
_OPEN, _NO_FREE, _NO_IN_PLACE, _NOT_ALL_IN_PLACE, _NOT_ALL_FREE = 1, 2, 4, 8, 16
# A successor fits nowhere, only if no other one is waiting, or along with all others.
_NOWHERE, _ALONE, _ALWAYS = range(3)
# When to check a blocked replacement again, in ms. Freed capacity triggers no turn.
_RETRY = 30_000
_FUEL_OF_AN_AGENT = 2000
_FUEL_OF_A_CHECK = 20_000


class Successors:
    """The kernel's capacity estimate, read on demand. Valid for one turn."""

    def __init__(self, work: Work, is_per_agent: bool) -> None:
        self._work, self._is_per_agent = work, is_per_agent
        # Whether another successor is waiting to be launched.
        self.is_pending = False
        # The first slot whose successor cannot be placed.
        self.blocked: int | None = None

    def may_stop(self, task: Task) -> bool:
        """Whether the task may stop now. If so, its successor counts as waiting."""
        fit = self.fit(task)
        if fit == _NOWHERE and self.blocked is None:
            self.blocked = task.slot
            self._work.wake_at((self._work.seat.now // _RETRY + 1) * _RETRY)
        may_stop = fit == _ALWAYS or (fit == _ALONE and not self.is_pending)
        self.is_pending |= may_stop
        return may_stop

    def fit(self, task: Task) -> int:
        """How well the successor of a task fits; 0 if it does not."""
        self._work.spend(_FUEL_OF_A_CHECK)
        here = _fit(self._flags.get(task.agent, 0), _NO_IN_PLACE, _NOT_ALL_IN_PLACE)
        if self._is_per_agent or task.slot in self._homes:
            return here if self._homes.get(task.slot, task.agent) else _NOWHERE
        if task.raw_deadline or self._work.seat._cluster.unready.get(task.agent) == DRAINING:
            here = _NOWHERE
        return max([here, *(fit for agent, fit in self._free if agent != task.agent)])

    @cached_property
    def _homes(self) -> dict[int, int | None]:
        return self._work.volumes()

    @cached_property
    def _flags(self) -> dict[int, int]:
        read, row = self._work.seat._host.tables.suitable_agents, self._work.row
        flags: dict[int, int] = {}
        while (page := read(row.id, row.generation, 0, next(reversed(flags), 0))).agent:
            flags.update(zip(page.agent, page.suitable_flags, strict=True))
        self._work.spend(_FUEL_OF_AN_AGENT * len(flags))
        return flags

    @cached_property
    def _free(self) -> list[tuple[int, int]]:
        """Up to two agents with free capacity, since one may be the task's own."""
        free = (it for it, bits in self._flags.items() if bits & (_OPEN | _NO_FREE) == _OPEN)
        return [(it, _fit(self._flags[it], _NO_FREE, _NOT_ALL_FREE)) for it in islice(free, 2)]


def _fit(flags: int, none: int, not_all: int) -> int:
    if not flags & _OPEN or flags & none:
        return _NOWHERE
    return _ALONE if flags & not_all else _ALWAYS
