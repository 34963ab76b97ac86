"""One turn: what is said in it, and how much more it has room for."""

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from ._codec import Refused
from ._host import Host

# Places in `outcome.prices`; replies and messages to tasks count as notes.
LAUNCH, KILL, FORGET, STATUS, GOOD, QUARANTINE, NOTE, DEMAND, WRITE, REPLY, SEND = range(11)

# A scheduler cannot ask how much of its 150 million units of fuel is left, so what things take is
# estimated. Beyond `FUEL` no further workload is begun, and beyond `_MOST_FUEL` the one at hand is
# cut short, though not before the turn has got something done.
FUEL = 40_000_000
_MOST_FUEL = 110_000_000
_FEWEST_OPERATIONS = 50
_FUEL_OF_AN_OPERATION = 45_000
_FUEL_OF_A_WRITE = 30_000
# Operations of one turn; the rest waits for the next, which comes at once.
_OPERATIONS = 2000
# What is left for whatever a workload says beside what can be cut: notes and a little state.
_SPARE_OPERATIONS = 8
_SPARE_BYTES = 4096
# What is left in any case, for a status and for the two keys that the SDK writes for itself.
_LAST_BYTES = 1536
_LAST_WRITES = 2
_LAST_STATE_BYTES = 64

STATE_FULL = "the framework's state quota in this namespace is full: remove workloads"


class TooMuch(Refused):
    """One step says more than an empty turn holds."""


class StateFull(Refused):
    """One step needs so many more bytes of state, which the seat has not."""

    def __init__(self, needed: int) -> None:
        super().__init__(STATE_FULL)
        self.needed = needed


def size(text: str) -> int:
    """The length of a text in bytes. It raises for what the bindings would trap on."""
    return len(str.encode(text))


class Turn:
    """The account and the buffer of one turn.

    *Guarantees*: what `attempt` lets through fits, so that the turn is not full.
    """

    def __init__(self, host: Host, state_writes: int) -> None:
        self.host = host
        self.fuel = 0
        self.group = 0
        self.bytes_left: int = host.outcome.bytes_left()
        self.operations_left: int = host.outcome.operations_left()
        self.writes_left = self.operations_left
        self.state_bytes_left = state_writes
        prices: list[int] = host.outcome.prices()[: WRITE + 1]
        self.prices = [*prices, prices[NOTE], prices[NOTE]]
        # The writes of the attempt that goes on; None deletes.
        self.writes: dict[str, bytes | None] = {}
        # The workloads whose demand this turn replaces.
        self.tended: list[int] = []
        self._said: list[tuple[int, tuple[Any, ...]]] = []
        self._groups = 0
        # The tasks that are ended or forgotten in another group than 0.
        self._named: set[int] = set()
        self._all_bytes = self.bytes_left
        self._spare = min(_SPARE_OPERATIONS, self.operations_left // 2)
        self._spare_state = min(_SPARE_BYTES, state_writes // 2)
        self._is_closed = False

    def can_say(self, beside: int = 0) -> bool:
        """Whether there is room for an operation that could as well wait, and `beside` bytes."""
        return (
            self.bytes_left - _SPARE_BYTES - beside >= self.prices[LAUNCH]
            and self.operations_left > self._spare
            and len(self._said) < (_OPERATIONS if self.fuel < _MOST_FUEL else _FEWEST_OPERATIONS)
        )

    def has_room(self) -> bool:
        """Whether there is room and fuel for what is done about one more workload."""
        return not self._is_closed and self.fuel < FUEL and self.can_say() and self.can_write()

    def can_write(self) -> bool:
        """Whether there is room for a write that could as well wait."""
        return self.writes_left > self._spare and self.state_bytes_left > self._spare_state

    def close(self) -> None:
        """Leaves all that was not begun to the next turn."""
        self._is_closed = True

    def say(self, what: int, row: tuple[Any, ...], texts: int = 0) -> None:
        """Notes an operation with the arguments that the treaty has for it."""
        self.bytes_left -= self.prices[what] + texts
        self.operations_left -= 1
        self.fuel += _FUEL_OF_AN_OPERATION
        self._said.append((what, row))

    def group_about(self, task: int, is_forgotten: bool = False) -> int:
        """The group in which a task is ended or forgotten."""
        if self.group:
            self._named.add(task)
        elif is_forgotten and task in self._named:
            # Group 0 comes first, and a group that names a forgotten task is refused.
            self._groups += 1
            return self._groups
        return self.group

    def write(self, key: str, value: bytes | None) -> None:
        """Notes a write of state, in place of one of the same key in this attempt."""
        length = len(value or b"")
        if key in self.writes:
            length -= len(self.writes[key] or b"")
        else:
            length += size(key)
            self.bytes_left -= self.prices[WRITE]
            self.writes_left -= 1
        self.bytes_left -= length
        self.state_bytes_left -= length
        self.fuel += _FUEL_OF_A_WRITE
        self.writes[key] = value

    def state_needed(self, is_for_launches: bool) -> int:
        """By how much the state grows with this attempt, or its launches; 0 where that fits."""
        if not self.writes:
            return 0
        state = self.host.state
        left = state.bytes_left()
        growth = sum(size(key) + len(it) for key, it in self.writes.items() if it is not None)
        if growth <= left:
            return 0
        if is_for_launches and not any(
            what == LAUNCH and row[0] == self.group for what, row in self._said
        ):
            return 0
        growth -= sum(size(key) + len(it) for key in self.writes if (it := state.get(key)))
        return growth if growth > left else 0

    def commit(self) -> None:
        """Hands the writes that were noted to the kernel."""
        for key, value in self.writes.items():
            if value is None:
                self.host.state.delete(self.group, key)
            else:
                self.host.state.set(self.group, key, value)
        self.writes.clear()

    def attempt(self, step: Callable[[], object]) -> bool:
        """Runs a step as one group. Returns whether it fits; where not, nothing of it is said.

        Raises `Refused` where the step does, or where it would not fit an empty turn either.
        """
        said = len(self._said)
        left = self.bytes_left, self.operations_left, self.writes_left, self.state_bytes_left
        self._groups += 1
        self.group = self._groups
        fits = False
        try:
            step()
            fits = (
                self.bytes_left >= _LAST_BYTES
                and self.operations_left > 0
                and self.writes_left >= _LAST_WRITES
                and self.state_bytes_left >= _LAST_STATE_BYTES
            )
        finally:
            if fits:
                self.commit()
            else:
                del self._said[said:]
                self.writes.clear()
                self.bytes_left, self.operations_left = left[:2]
                self.writes_left, self.state_bytes_left = left[2:]
            self.group = 0
        if not fits and self.bytes_left == self._all_bytes:
            raise TooMuch(
                "the scheduler's output for this workload exceeds the limits of one turn: "
                f"{self.bytes_left} bytes, {self.state_bytes_left} bytes of state "
                f"(limits.stateWrites) and {self.operations_left} operations (limits.operations)"
            )
        return fits

    def flush(self) -> None:
        """Hands all operations to the kernel, and then the demand.

        Launches go before forgets, so that the kernel still sees what a slot has been through when
        it counts attempts.
        """
        self.commit()
        outcome = self.host.outcome
        said: defaultdict[int, list[tuple[Any, ...]]] = defaultdict(list)
        for what, row in self._said:
            said[what].append(row)
        for row in said[GOOD]:
            outcome.set_good_generation(*row)
        for row in said[QUARANTINE]:
            outcome.quarantine(*row)
        hand_over(outcome.kill, said[KILL])
        if said[LAUNCH]:
            *columns, variables, resources = map(list, zip(*said[LAUNCH]))
            hand_over(outcome.launch_environment, _by_launch(variables))
            hand_over(outcome.launch_resources, _by_launch(resources))
            outcome.launch(*columns)
        hand_over(outcome.forget, said[FORGET])
        for row in said[STATUS]:
            outcome.set_status(*row)
        for row in said[NOTE]:
            outcome.note(*row)
        for row in said[REPLY]:
            outcome.reply(*row)
        for row in said[SEND]:
            outcome.send(*row)
        outcome.sync_demand(self.tended)


def hand_over(function: Callable[..., None], rows: list[tuple[Any, ...]]) -> None:
    """Calls a function of the treaty with the columns of these rows, where there are any."""
    if rows:
        function(*map(list, zip(*rows)))


def _by_launch(pairs: list[Any]) -> list[tuple[Any, ...]]:
    return [(row, *pair) for row, own in enumerate(pairs) for pair in own]
