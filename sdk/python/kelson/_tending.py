"""From turns to workloads and back: which are looked at, and what becomes of their wishes."""

import json
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from itertools import chain
from operator import itemgetter
from typing import NamedTuple

from ._codec import MS, Refused, Unreadable
from ._framework import Kind, Spec
from ._migration import migrate
from ._offers import Offered
from ._rows import Health, KillReason, Operation, Rollout, Workload
from ._seat import EPOCH, PAGE_ROWS, Seat
from ._slots import clear
from ._template import Template, read_template
from ._turn import FUEL, STATE_FULL, STATUS, StateFull, Turn, size
from ._work import KEPT, Wishes, Work

FUEL_OF_A_LOOK = 600_000
_FUEL_OF_A_TASK = 10_000
# What an offer takes beyond the fuel that its row brings.
_FUEL_OF_AN_OFFER = 5000
_FUEL_OF_A_SPEC_BYTE = 200
# Where the seat's state has the workload that was looked at last, while there is no room for all.
_PLACE = "place"
_GONE = Workload(0, 0, 0, 0, 0, 0, 0, 0, raw_flags=1)
_NO_TEMPLATE = Template(False, False, False, "")
_OF_TASKS = (Operation.KILL, Operation.FORGET, Operation.SEND)


class Known(NamedTuple):
    """A specification as it was read."""

    generation: int
    kind: Kind
    spec: Spec
    template: Template
    fuel: int


class _Alarms:
    """When time alone changes something of a workload, by one clock."""

    def __init__(self) -> None:
        self.times: list[tuple[int, int]] = []

    def move(self, workload: int, before: int | None, after: int | None) -> None:
        if before == after:
            return
        if before is not None:
            del self.times[bisect_left(self.times, (before, workload))]
        if after is not None:
            insort(self.times, (after, workload))

    def due(self, now: int) -> Iterator[int]:
        return map(itemgetter(1), self.times[: bisect_left(self.times, (now + 1,))])


class Tending:
    """Looks after the workloads of one seat, one at a time.

    *Flow*: a turn looks at workloads that were offered something, changed, were refused something,
    or are due by time. Where there is no room for all, those with offers come first, and the others
    go on in the next turn behind the one that was looked at last.
    *Guarantees*: a workload with nothing to do costs nothing, and none starves.
    *Caveats*: a restored instance may say a status once more.
    """

    def __init__(self, seat: Seat, kinds: list[Kind]) -> None:
        self._seat, self._kinds = seat, kinds
        # To be looked at as soon as there is room.
        self.pending: set[int] = set()
        # Asked for something in the last turn, which may have been refused.
        self._asked: set[int] = set()
        # Launch nothing until the seat's state has room for so many more bytes.
        self._cramped: dict[int, int] = {}
        self._known: dict[int, Known] = {}
        self._wishes: dict[int, Wishes] = {}
        self._alarms, self._wall_alarms = _Alarms(), _Alarms()
        self._last = 0

    def restore(self) -> None:
        """Finds where to go on, and the workloads that were removed while there was no instance."""
        state = self._seat._host.state
        self._last = int(state.get(_PLACE) or 0)
        after = ""
        while keys := state.list(KEPT, after):
            owners = [key.split("/", 2)[1] for key in keys]
            self.pending.update(map(int, owners))
            # "0" follows "/": the other keys of this workload are passed over.
            after = f"{KEPT}{owners[-1]}0"

    def known(self, row: Workload) -> Known:
        """The newest specification of a workload. Raises `Refused` where it cannot be read."""
        known = self._known.get(row.id)
        # An autoscaled count changes within a generation.
        if not known or known.generation != row.generation or known.spec.AUTOSCALES:
            known = self._known[row.id] = self._read(row)
        # Counted though it was at hand, so that a warm instance stops where a restored one does.
        self._seat._spend(known.fuel)
        return known

    def _read(self, row: Workload) -> Known:
        text = self._seat._host.tables.workload_spec(row.id, row.generation)
        if text is None or row.raw_kind >= len(self._kinds):
            raise Refused("its specification is missing")
        kind, whole = self._kinds[row.raw_kind], json.loads(text)
        try:
            spec = kind.codec.read(whole)
        except Unreadable as error:
            why = f"its specification cannot be read at '{error.pointer}': {error.message}"
            raise Refused(why) from None
        fuel = _FUEL_OF_A_SPEC_BYTE * len(text)
        return Known(row.generation, kind, spec, read_template(whole), fuel)

    def turn(self, turn: Turn) -> None:
        """Looks at the workloads that are due, as far as the turn has room."""
        seat, pending, outcome = self._seat, self.pending, turn.host.outcome
        # A large workload waits for a turn in which little else has taken fuel.
        is_fresh = turn.fuel < FUEL // 4
        offered, refusals = Offered(turn.host.tables), self._refusals()
        offers, has_more = offered.workloads, offered.count >= PAGE_ROWS
        turn.fuel += _FUEL_OF_AN_OFFER * offered.count
        self._gather(offers, refusals)
        others = sorted(pending.difference(offers))
        behind = bisect_right(others, self._last)
        last, is_cut, bytes_before = self._last, False, turn.bytes_left
        for workload in [*sorted(offers), *others[behind:], *others[:behind]]:
            fuel = FUEL_OF_A_LOOK + _FUEL_OF_A_TASK * seat._cluster.size_of(workload)
            is_cut = not turn.has_room() or not (is_fresh or turn.fuel + fuel <= FUEL)
            if not is_cut:
                turn.fuel += fuel
                is_cut = not self._look_at(workload, turn, offered, refusals.get(workload, []))
            if is_cut:
                break
            last, is_fresh = last if workload in offers else workload, False
        self._keep_place(last if is_cut else 0, turn)
        if self._cramped and (left := seat.state_left()) >= min(self._cramped.values()):
            pending.update(it for it, needed in self._cramped.items() if needed <= left)
        if pending or (has_more and turn.bytes_left != bytes_before):
            outcome.wake_at(seat.now)
        if self._alarms.times:
            outcome.wake_at(self._alarms.times[0][0])
        if self._wall_alarms.times:
            outcome.wake_at_wall(self._wall_alarms.times[0][0])

    def _gather(self, *shown: Iterable[int]) -> None:
        seat, pending = self._seat, self.pending
        pending.update(*shown, seat._cluster.changed, self._asked if seat._refused else ())
        pending.update(self._alarms.due(seat.now))
        pending.update(self._wall_alarms.due((seat.wall - EPOCH) // MS))
        seat._cluster.changed.clear()
        self._asked.clear()

    def _refusals(self) -> dict[int, list[int]]:
        """The places among the seat's refusals of those of each workload."""
        # By what they name, and not by their groups, of which a restored instance knows nothing.
        cluster = self._seat._cluster
        named = [zip(page.subject, about.operation) for page, about in self._seat._refused]
        refusals: dict[int, list[int]] = {}
        for place, (workload, operation) in enumerate(chain(*named)):
            if operation in _OF_TASKS:
                workload = cluster.tasks[workload].workload if workload in cluster.tasks else 0
            if workload in cluster.workloads and operation != Operation.REPLY:
                refusals.setdefault(workload, []).append(place)
        return refusals

    def _look_at(self, workload: int, turn: Turn, offered: Offered, refused: list[int]) -> bool:
        """Looks at one workload. Returns whether the turn had room for what it says at once."""
        seat, bytes_before = self._seat, turn.bytes_left
        row = seat._cluster.workloads.get(workload)
        self._cramped.pop(workload, None)
        # A workload without tasks may have left without a last row.
        if not row or row.is_gone or seat._host.tables.workload_name(workload) is None:
            work = Work(seat, _GONE._replace(id=workload), _NO_TEMPLATE, turn, offered, [])
            self._clear_away(work)
        else:
            work = Work(seat, row, _NO_TEMPLATE, turn, offered, refused)
            if not self._tend(work):
                return False
        self._follow(work)
        if turn.bytes_left != bytes_before:
            self._asked.add(workload)
        if not work._is_cut:
            self.pending.discard(workload)
        return True

    def _tend(self, work: Work) -> bool:
        turn = work._turn
        writes_before = turn.writes_left
        try:
            known = self.known(work.row)
            work.template, work._is_per_agent = known.template, known.spec.PER_AGENT
            if not migrate(known.spec, work, turn):
                return False
            if not turn.attempt(lambda: self._step(known.spec, work)):
                return False
            if turn.writes_left == writes_before or self._seat.state_left():
                return True
            why = STATE_FULL
        except Refused as refused:
            if isinstance(refused, StateFull):
                self._cramped[work.row.id] = refused.needed
            why = str(refused)
            work._demand.clear()
            work._is_cut = False
        _give_up(work, why)
        return True

    def _step(self, spec: Spec, work: Work) -> None:
        try:
            spec.tend(work)
        except Refused as refused:
            _give_up(work, str(refused))
        # Its launches would be refused, wanted anew and offered again, turn after turn.
        if needed := work._turn.state_needed(is_for_launches=True):
            raise StateFull(needed)

    def _clear_away(self, work: Work) -> None:
        """Ends and drops all that is left of a workload that was removed."""
        turn, workload = work._turn, work.row.id
        clear(work, work.tasks, KillReason.REMOVED)
        keys = turn.host.state.list(work._key(""), "")
        for key in keys:
            if not work._has_room() or not turn.can_write():
                break
            turn.write(key, None)
        turn.commit()
        # There may be more than one list holds.
        work._is_cut |= bool(keys)
        self._known.pop(workload, None)
        self._seat._cluster.drop(workload)

    def _follow(self, work: Work) -> None:
        """Says what a workload wants otherwise than before."""
        workload, after = work.row.id, work._wishes
        before = self._wishes.pop(workload, None) or Wishes()
        if after.status is None:
            after.status = before.status
        elif after.status != before.status:
            texts = size(after.status[3] + after.status[4])
            work._turn.say(STATUS, (0, workload, *after.status), texts)
        for arguments in work._demand:
            work._turn.host.outcome.add_demand(*arguments)
        work._turn.tended.append(workload)
        self._alarms.move(workload, before.alarm, after.alarm)
        self._wall_alarms.move(workload, before.wall_alarm, after.wall_alarm)
        if not work.row.is_gone:
            self._wishes[workload] = after

    def _keep_place(self, last: int, turn: Turn) -> None:
        """Keeps the place at which the next turn goes on, for an instance that knows no other."""
        if last != self._last:
            turn.write(_PLACE, str(last).encode() if last else None)
        self._last = last


def _give_up(work: Work, why: str) -> None:
    work.say(Health.DEGRADED, why, reason="NotScheduled", rollout=Rollout.PAUSED)
