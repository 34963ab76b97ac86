"""The seat's demand: what is wanted, what the kernel holds, and how the difference crosses."""

from collections.abc import Callable
from operator import itemgetter
from typing import Any, NamedTuple

from ._turn import DEMAND, WRITE, Turn, hand_over

# Keys with this bit are of demand that one agent alone will do for.
PINNED = 1 << 52
_GENERATION_BITS = 10
# A demand of at most this many rows is stated anew whole where it has changed.
_SMALL = 100
# Rows that change in one turn, for the sake of its fuel.
_ROWS = 400
_FUEL_OF_A_ROW = 50_000


class Terms(NamedTuple):
    """How tasks wait for room."""

    placement: int
    priority: int
    choices: int
    together: tuple[int, int] | None
    is_sparing: bool


# The demand of one workload: by generation and the only agent that will do, or 0, how many tasks
# wait and how.
Wanted = dict[tuple[int, int], tuple[int, Terms]]


class _Row(NamedTuple):
    """A row of demand; it begins with the columns of the treaty."""

    key: int
    workload: int
    generation: int
    template: int
    tasks: int
    placement: int
    priority: int
    choices: int
    together: tuple[int, int] | None
    is_sparing: bool
    agent: int


class Stated:
    """What is wanted, and what of it the kernel has been told."""

    def __init__(self) -> None:
        self._wanted: dict[int, _Row] = {}
        # Not known after a restore.
        self._held: dict[int, _Row] | None = None
        # The keys of the rows in which the two differ.
        self._touched: set[int] = set()
        # The keys of pinned rows, by workload, generation and agent.
        self._keys: dict[tuple[int, int, int], int] = {}
        self._pinned = 0

    def follow(self, workload: int, own: Wanted, after: Wanted, turn: Turn) -> bool:
        """Changes what a workload wants, `own`, towards `after`. Returns whether it got there."""
        if own == after:
            return True
        ended = sorted(own.keys() - after.keys())
        changed = sorted(map(itemgetter(0), after.items() - own.items()))
        for place in (ended + changed)[:_ROWS]:
            turn.fuel += _FUEL_OF_A_ROW
            generation, agent = place
            key = self._key(workload, generation, agent)
            if place in after:
                tasks, terms = own[place] = after[place]
                self._wanted[key] = _Row(key, workload, generation, 0, tasks, *terms, agent)
            else:
                del own[place]
                self._wanted.pop(key, None)
                self._keys.pop((workload, generation, agent), None)
            if self._held is not None and self._held.get(key) == self._wanted.get(key):
                self._touched.discard(key)
            else:
                self._touched.add(key)
        return len(ended) + len(changed) <= _ROWS

    def send(self, turn: Turn) -> bool:
        """Tells the kernel as much as the turn has room for. Returns whether something is left."""
        wanted, held, outcome = self._wanted, self._held, turn.host.outcome
        if held is not None and not self._touched:
            return False
        if held is None or len(wanted) <= _SMALL:
            rows = _fitting(turn, [wanted[key] for key in sorted(wanted)[:_ROWS]])
            if held is None or len(rows) == len(wanted):
                _state(outcome, outcome.demand, rows)
                self._held = {row.key: row for row in rows}
                self._touched = wanted.keys() - self._held.keys()
                return bool(self._touched)
        ended = sorted(self._touched.difference(wanted))[:_ROWS]
        changed = sorted(wanted.keys() & self._touched)[: _ROWS - len(ended)]
        rows = [held[key]._replace(tasks=0) for key in ended] + [wanted[key] for key in changed]
        rows = _fitting(turn, rows)
        for row in rows:
            self._touched.remove(row.key)
            if row.tasks:
                held[row.key] = row
            else:
                del held[row.key]
        if rows:
            _state(outcome, outcome.change_demand, rows)
        return bool(self._touched)

    def _key(self, workload: int, generation: int, agent: int) -> int:
        if not agent:
            return workload << _GENERATION_BITS | generation % (1 << _GENERATION_BITS)
        if (workload, generation, agent) not in self._keys:
            self._pinned += 1
            self._keys[workload, generation, agent] = PINNED | self._pinned
        return self._keys[workload, generation, agent]


def _fitting(turn: Turn, rows: list[_Row]) -> list[_Row]:
    price = turn.prices[DEMAND]
    if any(row.together for row in rows):
        price += turn.prices[WRITE]
    return rows[: max(turn.bytes_left, 0) // price]


def _state(outcome: Any, function: Callable[..., None], rows: list[_Row]) -> None:
    hand_over(outcome.demand_agent, [(row.key, row.agent) for row in rows if row.agent])
    hand_over(outcome.demand_choices, [(row.key, row.choices) for row in rows if row.choices])
    hand_over(outcome.demand_together, [(row.key, *row.together) for row in rows if row.together])
    hand_over(outcome.demand_sparing, [(row.key,) for row in rows if row.is_sparing])
    columns = list(zip(*rows))[:7] or [()] * 7
    function(*map(list, columns))
