"""One workload: what there is of it, what can be done to it, and what can be wanted for it."""

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, partial
from itertools import chain, starmap
from typing import TypeVar, Unpack

from ._cluster import pages
from ._codec import MS, Json, dumps
from ._demand import Demand, Options
from ._offers import Offered, Offers
from ._rows import NOT_LIVE, STOP_ASKED, Health, KillReason, Refusal, Rollout, Task, Workload
from ._seat import EPOCH, Seat, natural, read_kept
from ._starts import Choices, Offer, Started, Together, Variables, choose, place
from ._template import Template
from ._turn import FORGET, GOOD, KILL, LAUNCH, NOTE, QUARANTINE, SEND, WRITE, Turn, size

T = TypeVar("T")

KEPT = "of/"
LAST_SLOT = 1_000_000
_LARGEST = 2**53 - 1
_MESSAGE_BYTES = 4096
_FUEL_OF_AN_OFFER = 20_000
_FUEL_OF_A_PLACE = 40_000
_FUEL_OF_A_PAIR = 10_000
_FUEL_OF_A_ROW = 5000
_FUEL_OF_A_DEMAND = 50_000
# Bits of the `options` of `outcome.add-demand`.
_PACK, _SPARING = 1, 2

# Generation, health, rollout, reason and message, as `outcome.set-status` takes them.
Status = tuple[int, int, int, str, str]


class View:
    """What there is of one workload. A query gets this."""

    def __init__(self, seat: Seat, row: Workload, template: Template) -> None:
        self.seat = seat
        """All that is not about this workload: time, agents, limits, config, state."""
        self.row = row
        """The workload: its generation, and since when it has that."""
        self.template = template
        """What its specification says of tasks."""

    @property
    def name(self) -> str:
        """The workload's name."""
        return self.seat.name_of(self.row)

    @cached_property
    def tasks(self) -> list[Task]:
        """Its tasks, ended ones included, by slot and then by age."""
        return self.seat.tasks_of(self.row)

    def spec(self, generation: int | None = None) -> Json:
        """All of the specification as JSON, of one of the last ten generations, or else None."""
        text = self.seat._host.tables.workload_spec(self.row.id, self._generation(generation))
        self.seat._spend(200 * len(text or ""))
        return None if text is None else json.loads(text)

    def kept(self, name: str, kind: type[T]) -> T | None:
        """What is kept under a name. Raises `Refused` where that is no `kind`."""
        value = self.seat._get(self._key(name))
        return None if value is None else read_kept(kind, value, name)

    def volumes(self, generation: int | None = None) -> dict[int, int | None]:
        """The slots that have volumes, each with the agent that has them; None: none will do."""
        table = partial(
            self.seat._host.tables.volumes, self.row.id, self._generation(generation), 0
        )
        homes: dict[int, int | None] = {}
        for _, page in pages(table, "slot"):
            homes.update(zip(page.slot, [agent or None for agent in page.agent]))
        self.seat._spend(_FUEL_OF_A_ROW * len(homes))
        return homes

    def suitable_agents(self) -> dict[int, bool]:
        """The agents that meet its constraints, in order, each with whether it takes tasks now."""
        table = partial(self.seat._host.tables.suitable_agents, self.row.id, self.row.generation, 0)
        agents: dict[int, bool] = {}
        while (page := table(next(reversed(agents), 0))).agent:
            agents.update(zip(page.agent, [flags & 1 != 0 for flags in page.suitable_flags]))
        self.seat._spend(_FUEL_OF_A_ROW * len(agents))
        return agents

    def _key(self, name: str) -> str:
        return f"{KEPT}{self.row.id}/{name}"

    def _generation(self, generation: int | None) -> int:
        if generation is None:
            return self.row.generation
        return natural(generation, "a generation", _LARGEST)


class Change(View):
    """What can be done to one workload. `hear` and calls get this.

    All of it becomes true together or not at all, and `tend` is called afterwards.
    """

    def __init__(self, seat: Seat, row: Workload, template: Template, turn: Turn) -> None:
        super().__init__(seat, row, template)
        self._turn = turn

    def kill(self, task: Task, reason: KillReason = KillReason.REPLACED) -> bool:
        """Ends a task. Returns whether the turn had room for that."""
        if has_room := self._has_room():
            self._turn.say(KILL, (self._turn.group_about(task.id), task.id, KillReason(reason)))
        return has_room

    def forget(self, task: Task) -> bool:
        """Drops an ended task from the rows. Returns whether the turn had room for that."""
        if has_room := self._has_room():
            self._turn.say(FORGET, (self._turn.group_about(task.id, is_forgotten=True), task.id))
        return has_room

    def send(self, task: Task, body: object) -> bool:
        """Says something to a task, 4,096 bytes of JSON. Returns whether the turn had room."""
        text = dumps(body)
        length = size(text)
        if length > _MESSAGE_BYTES:
            raise ValueError(f"a message must be at most {_MESSAGE_BYTES} bytes, not {length}")
        if has_room := self._has_room(length):
            # That to an ended task is refused, and is not to take along what was heard of it.
            group = 0 if task.has_ended else self._turn.group
            self._turn.say(SEND, (group, task.id, text), length)
        return has_room

    def keep(self, name: str, value: object) -> bool:
        """Keeps a value under a name, until the workload is removed. Returns whether it is new."""
        return self.seat._put(self._key(name), value)

    def discard(self, name: str) -> None:
        """Deletes what is kept under a name, where there is something."""
        self.seat._write(self._key(name), None)

    def note(self, text: str) -> None:
        """Tells people of an event, each time that it is called, even if the rest is refused."""
        self._turn.say(NOTE, (self.row.id, text), size(text))

    def declare_good(self, generation: int | None = None) -> None:
        """Declares a generation good, the newest unless one is named: a rollback goes there."""
        generation = self._generation(generation)
        if generation != self.row.good_generation:
            self._turn.say(GOOD, (self._turn.group, self.row.id, generation))

    def quarantine(self, reason: str, generation: int | None = None) -> None:
        """Gives a generation up, for a reason of one word: its launches are refused from now on."""
        generation = self._generation(generation)
        if generation != self.row.quarantined_generation:
            row = self._turn.group, self.row.id, generation, reason
            self._turn.say(QUARANTINE, row, size(reason))

    def _has_room(self, beside: int = 0) -> bool:
        # Nobody would come back for the rest: a change that does not fit is undone and tried again.
        return True


@dataclass(slots=True)
class Wishes:
    """What a workload has asked for when it was last looked at, beyond that turn."""

    status: Status | None = None
    alarm: int | None = None
    wall_alarm: int | None = None


class Work(Change):
    """One look at one workload, which says anew all that is wanted: starts, status, wake-ups.

    What it starts, ends, forgets, sends and keeps becomes true together or not at all. Starts,
    kills, forgets and messages that the turn has no room for are left out, as their results tell,
    and the workload is looked at again at once.
    """

    def __init__(
        self,
        seat: Seat,
        row: Workload,
        template: Template,
        turn: Turn,
        offered: Offered,
        refused: list[int],
    ) -> None:
        super().__init__(seat, row, template, turn)
        self._offered, self._refused = offered, refused
        self._wishes = Wishes()
        # The arguments of each `outcome.add-demand`, deferred because the look may be undone.
        self._demand: list[tuple[object, ...]] = []
        self._is_cut = False
        self._is_per_agent = False

    @cached_property
    def refusals(self) -> list[Refusal]:
        """What was refused of it in the last turn. For messages: rows and kept values tell all."""
        return list(map(self.seat.refusals.__getitem__, self._refused)) if self._refused else []

    def start(
        self, slots: Iterable[int], demand: Demand = Demand(), **options: Unpack[Options]
    ) -> Started:
        """Has tasks started in these slots, the most urgent first: now, or when there is room.

        It does not look whether a slot has a task. Slots that wait are to be named again in the
        next look. Of calls in one look that name the same agent, or none, the first one says how
        all of their slots wait.

        A keyword is short for a step of `demand`: `agent=3` for `.on(3)`.
        """
        wanted = list(slots)
        if wanted and ({*map(type, wanted)} != {int} or min(wanted) < 0 or max(wanted) > LAST_SLOT):
            raise ValueError(f"slots must be integers from 0 to {LAST_SLOT}")
        how = self._how(demand._with(**options) if options else demand)
        return self._start({how.agent: wanted} if wanted else {}, how)

    def say(
        self, health: Health, message: str, *, reason: str = "", rollout: Rollout | None = None
    ) -> None:
        """Says how the workload does, in one sentence and with a reason of one word.

        What is said last in a look counts, and is not told twice. Unless a rollout is named, it is
        complete where the workload is healthy, and progressing otherwise.
        """
        if rollout is None:
            rollout = Rollout.COMPLETE if health == Health.HEALTHY else Rollout.PROGRESSING
        texts = _cut(reason, 64), _cut(message, 1000)
        self._wishes.status = (self.row.generation, Health(health), Rollout(rollout), *texts)

    def wake_at(self, at: int | datetime) -> None:
        """Asks for another look at a cluster time in ms, or at a wall time; the earliest wins."""
        wishes = self._wishes
        if not isinstance(at, datetime):
            wishes.alarm = _earlier(wishes.alarm, int(at))
        elif at.tzinfo is None:
            raise ValueError(f"a wall time needs a time zone, such as datetime.UTC: {at}")
        else:
            wishes.wall_alarm = _earlier(wishes.wall_alarm, -((EPOCH - at) // MS))

    def has_passed(self, span: timedelta, since: int) -> bool:
        """Whether so long has gone by since a cluster time. Where not, there is a look when."""
        return self._has_come(since + span // MS)

    def spend(self, fuel: int) -> None:
        """Says that this look takes so much more fuel than a usual one, some 200 for a bytecode.

        A turn looks at no more workloads than its fuel is enough for.
        """
        self._turn.fuel += fuel

    def _has_come(self, at: int) -> bool:
        if at > self.seat.now:
            self._wishes.alarm = _earlier(self._wishes.alarm, at)
        return at <= self.seat.now

    def _has_room(self, beside: int = 0) -> bool:
        self._is_cut = self._is_cut or not self._turn.can_say(beside)
        return not self._is_cut

    def _how(self, demand: Demand) -> "_How":
        """Checks what a demand says."""
        said = demand._options
        if not said:
            return _How(self.row.generation)
        priority = said.get("priority", 0)
        if not isinstance(priority, int) or abs(priority) >= 2**31:
            raise ValueError(f"priority must be a 32-bit integer, not {priority!r}")
        if choices := said.get("choices"):
            natural(choices.most, "Choices.most", 64)
        if together := said.get("together"):
            natural(together.min, "Together.min", 2000)
            natural(together.until, "Together.until", _LARGEST)
        less = said.get("resources") or {}
        return _How(
            self._generation(said.get("generation")),
            said.get("variables"),
            [(name, natural(it, name, _LARGEST)) for name, it in less.items()],
            choices,
            together,
            said.get("sparing", False),
            priority,
            natural(said.get("agent") or 0, "an agent"),
        )

    def _start(self, by_agent: dict[int, list[int]], how: "_How") -> Started:
        """Starts slots by the only agent that will do for them, or 0."""
        launched: list[int] = []
        waiting: list[int] = []
        generation = how.generation
        if by_agent and (self.template.has_volumes or generation != self.row.generation):
            by_agent = self._at_home(by_agent, generation, waiting)
        if not by_agent:
            return Started(launched, waiting)
        self.spend(2 * _FUEL_OF_A_ROW * len(by_agent))
        rest = {(generation, agent): by_agent[agent] for agent in sorted(by_agent)}
        for where in sorted(rest.keys() & self._offers.keys()):
            count = self._launch(rest[where], where[1], how)
            launched += rest[where][:count]
            rest[where] = rest[where][count:]
            if self._is_cut:
                break
        waiting += chain.from_iterable(rest.values())
        if counts := {agent: len(slots) for (_, agent), slots in rest.items() if slots}:
            self.spend(_FUEL_OF_A_DEMAND)
            rows = list(counts), list(counts.values())
            self._demand.append((self.row.id, generation, 0, *rows, *how.terms(self.template)))
        return Started(launched, waiting)

    def _at_home(
        self, by_agent: dict[int, list[int]], generation: int, homeless: list[int]
    ) -> dict[int, list[int]]:
        """Binds slots to the agents that have their volumes."""
        homes = self.volumes(generation)
        bound: dict[int, list[int]] = {}
        for agent, slots in by_agent.items():
            for slot in slots:
                home = homes.get(slot, agent)
                if home is None or agent not in (0, home):
                    homeless.append(slot)
                else:
                    bound.setdefault(home, []).append(slot)
        return bound

    def _launch(self, slots: list[int], agent: int, how: "_How") -> int:
        """Launches the first slots, as far as offers and the turn have room; returns how many."""
        turn, where = self._turn, (how.generation, agent)
        offers = list(starmap(Offer, self._offers[where]))
        turn.fuel += _FUEL_OF_A_PLACE + _FUEL_OF_AN_OFFER * len(offers)
        # So many go whatever room the turn has: where it is too little, the whole look is undone.
        least = min(how.together.min, len(slots)) if how.together else 0
        if least and least > sum(offer.left for offer in offers):
            return 0
        if how.choices:
            places = choose(offers, self.seat.agents, how.choices)
        else:
            # Where one agent alone will do, it does not matter what others have.
            places = place(offers, {} if agent else self._load, self.template.is_packed)
        launched = 0
        for slot, offer in zip(slots, places):
            variables, beside = how.given(slot, turn)
            if launched >= least and not self._has_room(beside):
                break
            row = turn.group, self.row.id, how.generation, 0, slot, offer.id
            turn.say(LAUNCH, (*row, variables, how.resources), beside)
            offer.left -= 1
            launched += 1
        self._offers[where] = [(it.id, it.agent, it.left) for it in offers if it.left]
        return launched

    @cached_property
    def _offers(self) -> Offers:
        return self._offered.of(self.row.id)

    @cached_property
    def _load(self) -> Counter[int]:
        """How many live tasks each agent has."""
        self.spend(_FUEL_OF_A_ROW * len(self.tasks))
        # As `Task.is_live`, without a call for each.
        return Counter(
            task.agent
            for task in self.tasks
            if task.raw_state not in NOT_LIVE and not task.raw_flags & STOP_ASKED
        )


@dataclass(slots=True)
class _How:
    """A `Demand` that was checked."""

    generation: int
    variables: Variables | None = None
    resources: Iterable[tuple[str, int]] = ()
    choices: Choices | None = None
    together: Together | None = None
    is_sparing: bool = False
    priority: int = 0
    agent: int = 0

    def given(self, slot: int, turn: Turn) -> tuple[list[tuple[str, str]], int]:
        """The variables of a slot's task, and the bytes that they and its resources count."""
        if not self.variables and not self.resources:
            return [], 0
        own = self.variables(slot) if callable(self.variables) else self.variables or {}
        variables = list(own.items())
        texts = [name + value for name, value in variables] + [name for name, _ in self.resources]
        turn.fuel += _FUEL_OF_A_PAIR * len(texts)
        return variables, turn.prices[WRITE] * len(texts) + size("".join(texts))

    def terms(self, template: Template) -> tuple[int, int, int, int, int]:
        """The arguments of `outcome.add-demand` from `options` on."""
        options = _PACK * template.is_packed | _SPARING * bool(self.is_sparing)
        most = self.choices.most if self.choices else 0
        least, until = (max(self.together.min, 1), self.together.until) if self.together else (0, 0)
        return options, self.priority, most, least, until


def _earlier(alarm: int | None, at: int) -> int:
    return max(0, min(at, _LARGEST if alarm is None else alarm))


def _cut(text: str, most: int) -> str:
    # The kernel would cut it as well, but the turn keeps room for a status of this size only.
    return text if size(text) <= most else text.encode()[:most].decode(errors="ignore")
