"""From the exported functions to a framework: questions, restore, and the parts of a turn."""

import json
from collections.abc import Callable, Iterable
from functools import partial

from . import _ambient
from ._cluster import pages_of
from ._codec import Json, Refused, dumps
from ._framework import Framework, Kind
from ._host import Host
from ._migration import check_form, migrate
from ._rows import Call, Message, Workload
from ._seat import Seat
from ._tending import FUEL_OF_A_LOOK, Known, Tending
from ._turn import REPLY, TooMuch, Turn, size
from ._work import Change, View

# What a row takes beyond the fuel that it brings: the bindings need 1,000 units for each cell.
_FUEL_OF_A_ROW = 10_000
# Where the seat's state has the messages that a turn had no room to hear.
_UNHEARD = "unheard"
# The prefix under which those of an isolated workload wait for its release.
_HELD = "held/"
# Frames shown of a long traceback: where it was raised, and the author's, which are the outermost.
_INNER_FRAMES, _OUTER_FRAMES = 2, 8

# Task, number and body of a message.
_Said = tuple[int, int, str]


class Failed(Exception):
    """An export returns this error."""


class Runner:
    """One instance of a scheduler.

    *Flow*: `restore` once, then `turn` again and again. *Assumes*: the host drops the instance
    after a void turn, so that what is cached here is what the kernel holds.
    """

    def __init__(self, framework: Framework, host: Host) -> None:
        self._framework, self._host = framework, host
        self._seat = Seat(host)
        self._tending = Tending(self._seat, framework._kinds)
        self._unheard: list[_Said] = []
        self._held: list[int] = []
        self._state_writes = 0

    def ask(self, question: str, arguments: str) -> str:
        """Answers a question of the treaty."""
        if question == "describe":
            return self._framework._description
        answers = {"validate": self._validate, "variables": self._variables, "query": self._query}
        answer = answers.get(question)
        if answer is None:
            # The kernel goes by these words.
            raise Failed("unknown question")
        clock = self._host.clock
        times = clock.now(), clock.seed(), clock.turn_no()
        return self._run(lambda: dumps(answer(json.loads(arguments))), *times) or ""

    def restore(self) -> None:
        """Reads all tables."""
        self._run(self._restore, 0, 0, 0)

    def turn(self, now: int, seed: int, turn_no: int) -> None:
        """Takes one turn."""
        self._run(self._turn, now, seed, turn_no)

    def _run(self, body: Callable[[], str | None], now: int, seed: int, turn_no: int) -> str | None:
        self._seat._begin(now, seed, turn_no)
        _ambient.enter(self._seat)
        try:
            return body()
        except Refused as refused:
            raise Failed(str(refused)) from refused
        except (Exception, SystemExit) as error:
            raise Failed(_explain(error)) from error
        finally:
            _ambient.leave()
            self._seat._turn = None

    def _validate(self, about: Json) -> Json:
        kind = self._kind(about)
        return {"problems": kind.validate(about["spec"], about.get("before")) if kind else []}

    def _variables(self, about: Json) -> Json:
        kind = self._kind(about)
        spec = kind.read(about["spec"]) if kind else None
        if spec is None:
            # With an empty list, each ${NAME} would be told as a problem beside the true one.
            raise Refused("the specification cannot be read")
        return {"variables": sorted(spec.given_variables())}

    def _kind(self, about: Json) -> Kind | None:
        return next((kind for kind in self._framework._kinds if kind.name == about["kind"]), None)

    def _query(self, about: Json) -> object:
        verb, arguments = about["verb"], about["arguments"]
        if own := self._framework._queries.get(verb):
            return own(self._seat, arguments)
        row, known, method = self._verb("query", verb, arguments)
        view = View(self._seat, row, known.template)
        check_form(known.spec, view)
        return method(known.spec, view, arguments)

    def _restore(self) -> None:
        self._seat._cluster.read(self._host.tables)
        self._tending.restore()
        self._unheard = json.loads(self._host.state.get(_UNHEARD) or b"[]")
        self._held = [int(key[len(_HELD) :]) for key in self._host.state.list(_HELD, "")]
        self._state_writes = self._seat.limits()["state-writes"]

    def _turn(self) -> None:
        seat, tables = self._seat, self._host.tables
        turn = seat._turn = Turn(self._host, self._state_writes)
        turn.fuel = _FUEL_OF_A_ROW * seat._cluster.read(tables)
        for number, page in pages_of(tables, "refusals"):
            seat._refused.append((page, tables.refusal_details(number)))
        if self._framework._config and seat._follow_config():
            self._tending.pending.update(seat._cluster.workloads)
        # Calls wait in the kernel, and messages do not: so these come first.
        is_heard = self._hear(turn)
        if not (self._answer_calls(turn) and is_heard):
            self._host.outcome.wake_at(seat.now)
        self._tending.turn(turn)
        turn.flush()

    def _hear(self, turn: Turn) -> bool:
        """Hands messages to their workloads, and keeps the rest. Returns whether all are heard."""
        cluster = self._seat._cluster
        said = self._release(turn) + self._unheard
        for _, page in pages_of(self._host.tables, "messages"):
            said += zip(page.task, page.message, page.body)
        by_workload: dict[int, list[_Said]] = {}
        for message in said:
            if task := cluster.tasks.get(message[0]):
                by_workload.setdefault(task.workload, []).append(message)
        unheard: list[_Said] = []
        for workload, own in by_workload.items():
            row = cluster.workloads.get(workload)
            if self._unheard and workload not in self._held and self._is_hidden(workload):
                turn.write(f"{_HELD}{workload}", dumps(own).encode())
                turn.commit()
                self._held = sorted([*self._held, workload], key=str)
            elif row and not row.is_gone and self._framework._kinds[row.raw_kind].hears:
                unheard += own[self._hear_of(row, own, turn) :]
        if unheard or self._unheard:
            turn.write(_UNHEARD, dumps(unheard).encode() if unheard else None)
            turn.commit()
        if unheard:
            # Nobody is to act on the end of a task before its last words.
            turn.close()
        self._unheard = unheard
        return not unheard

    def _is_hidden(self, workload: int) -> bool:
        row, spec = self._seat._cluster.workloads.get(workload), self._host.tables.workload_spec
        return row is not None and not row.is_gone and spec(workload, row.generation) is None

    def _release(self, turn: Turn) -> list[_Said]:
        """Takes the held messages of workloads that are no longer isolated."""
        said: list[_Said] = []
        for workload in [it for it in self._held if not self._is_hidden(it)]:
            self._held.remove(workload)
            said += json.loads(self._host.state.get(f"{_HELD}{workload}") or b"[]")
            turn.write(f"{_HELD}{workload}", None)
            turn.commit()
        return said

    def _hear_of(self, row: Workload, said: list[_Said], turn: Turn) -> int:
        """Hands over as many of the first messages as the turn has room for; returns how many."""
        seat, count = self._seat, len(said)

        def hear(known: Known) -> None:
            tasks = seat._cluster.tasks
            messages = [Message(tasks[task], number, text) for task, number, text in said[:count]]
            known.spec.hear(Change(seat, row, known.template, turn), messages)

        must_try = False
        while count and (must_try or turn.has_room()):
            turn.fuel += FUEL_OF_A_LOOK + _FUEL_OF_A_ROW * count
            try:
                known = self._tending.known(row)
                if not migrate(known.spec, View(seat, row, known.template), turn):
                    return 0
                if turn.attempt(partial(hear, known)):
                    self._tending.pending.add(row.id)
                    return count
            except TooMuch as refused:
                if count == 1:
                    # The kernel isolates the workload, so that it does not go on without it.
                    raise Refused(f"cannot process a task message: {refused}") from None
                # The next turn would begin with the same attempt, so this one has to get further.
                must_try = True
            except Refused as refused:
                _ambient.log.warning(f"{seat.name_of(row)} drops {count} messages: {refused}")
                return count
            count = count // 2 if turn.has_room() else min(count // 2, 1)
        return 0

    def _answer_calls(self, turn: Turn) -> bool:
        """Answers calls, each in a group of its own. Returns whether there was room for all."""
        tables = self._host.tables
        for _, page in pages_of(tables, "calls"):
            for number, since, verb, caller in zip(
                page.call, page.call_since, page.verb, page.caller
            ):
                if not turn.has_room():
                    return False
                text = tables.call_arguments(number) or "null"
                turn.fuel += FUEL_OF_A_LOOK + 200 * len(text)
                call = Call(number, since, verb, caller, json.loads(text))
                try:
                    if not self._answer(call, turn):
                        return False
                except Refused as refused:
                    why = str(refused)[:500]
                    turn.say(REPLY, (0, number, self._host.err(why)), size(why))
        return True

    def _answer(self, call: Call, turn: Turn) -> bool:
        """Answers one call. Returns whether the turn had room for that."""
        seat = self._seat

        def reply(answer: object, stirred: Iterable[int]) -> None:
            self._tending.pending.update(stirred)
            text = dumps(answer)
            turn.say(REPLY, (turn.group, call.id, self._host.ok(text)), size(text))

        if own := self._framework._calls.get(call.verb):
            return turn.attempt(lambda: reply(own(seat, call), seat._cluster.workloads))
        row, known, method = self._verb("call", call.verb, call.arguments)
        change = Change(seat, row, known.template, turn)
        if not migrate(known.spec, change, turn):
            return False
        return turn.attempt(lambda: reply(method(known.spec, change, call), [row.id]))

    def _verb(
        self, sort: str, verb: str, arguments: Json
    ) -> tuple[Workload, Known, Callable[..., object]]:
        row = self._named(arguments)
        known = self._tending.known(row)
        method = known.kind.verbs.get((sort, verb))
        if method is None:
            raise Refused(f"there is no verb '{verb}'")
        return row, known, method

    def _named(self, arguments: Json) -> Workload:
        """The workload that a verb is about: `{"name": "Job/backup"}`, or without its kind."""
        asked = arguments.get("name") if isinstance(arguments, dict) else None
        if not isinstance(asked, str):
            raise Refused('no such verb, or it requires a workload: {"name": "NAME"}')
        meant, name = asked.split("/", 1) if "/" in asked else ("", asked)
        cluster, kinds = self._seat._cluster, [kind.name for kind in self._framework._kinds]
        found = [
            cluster.ids[number, name]
            for number, kind in enumerate(kinds)
            if meant.lower() in ("", kind.lower()) and (number, name) in cluster.ids
        ]
        if len(found) > 1:
            raise Refused(f"'{name}' is an ambiguous name: write KIND/{name}")
        if not found:
            raise Refused(f"there is no {' or '.join(kinds)} '{asked}' in this namespace")
        return cluster.workloads[found[0]]


def _explain(error: BaseException) -> str:
    """An exception and the author's lines that led to it, the innermost first.

    `traceback` would read the sources, and a component has no files.
    """
    own, all_places = [], []
    step = error.__traceback__
    while step:
        code, module = step.tb_frame.f_code, step.tb_frame.f_globals.get("__name__", "")
        place = f"{code.co_filename.rpartition('/')[2]}:{step.tb_lineno} in {code.co_name}"
        all_places.append(place)
        if module.partition(".")[0] != __package__:
            own.append(place)
        step = step.tb_next
    frames = own or all_places
    if (omitted := len(frames) - _OUTER_FRAMES - _INNER_FRAMES) > 1:
        frames[_OUTER_FRAMES:-_INNER_FRAMES] = [f"{omitted} more frames"]
    places = ", from ".join(reversed(frames))
    return f"{type(error).__name__}: {str(error)[:400]} (at {places})"
