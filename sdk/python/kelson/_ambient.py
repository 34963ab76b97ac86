"""What code reaches without being handed it: the log, Python's clocks, and its randomness.

A component has no clock and no entropy: asking for either would trap without a word. So while the
kernel calls, they go by the turn or say why they cannot, in a component and in native tests alike.
"""

import gc
import os
import random
import sys
import time
from _thread import get_ident
from collections.abc import Callable, Iterable
from datetime import date, datetime, tzinfo
from typing import Any, NoReturn

from ._codec import MS
from ._seat import EPOCH, Seat

# By thread, so that those of a debugger keep the real clock.
_seats: dict[int, Seat] = {}


def enter(seat: Seat) -> None:
    """Begins a call of the kernel."""
    _seats[get_ident()] = seat
    random.seed(seat.seed)


def leave() -> None:
    """Ends it."""
    del _seats[get_ident()]


class Log:
    """Lines for the author of the framework: 100 a turn, of 1,000 bytes each."""

    def debug(self, line: object) -> None:
        """Writes what only the author cares for."""
        self._write(0, line)

    def info(self, line: object) -> None:
        """Writes what is worth knowing."""
        self._write(1, line)

    def warning(self, line: object) -> None:
        """Writes what is worth a look."""
        self._write(2, line)

    def error(self, line: object) -> None:
        """Writes what is wrong."""
        self._write(3, line)

    def _write(self, level: int, line: object) -> None:
        if seat := _seats.get(get_ident()):
            seat._host.log.write(level, str(line).encode(errors="replace").decode())


log = Log()


def _wall_ms(seat: Seat) -> int:
    return (seat.wall - EPOCH) // MS


def _now(seat: Seat, kind: type[date], tz: tzinfo | None = None) -> datetime:
    return seat.wall.astimezone(tz) if tz else seat.wall.replace(tzinfo=None)


def _today(seat: Seat, kind: type[date]) -> date:
    return _now(seat, kind) if issubclass(kind, datetime) else seat.wall.date()


def _fails(why: str) -> Callable[..., NoReturn]:
    def fail(*arguments: object, **options: object) -> NoReturn:
        raise RuntimeError(why)

    return fail


def _stand_ins() -> list[tuple[Any, str, Callable[..., object]]]:
    """What is replaced, and by what; each is given the seat before its own arguments."""
    gmtime, strftime, asctime = time.gmtime, time.strftime, time.asctime
    seed, bits = random.Random.seed, random.getrandbits
    no_entropy = _fails("a scheduler has no entropy: use random, which goes by the turn's seed")
    no_meter = _fails("a scheduler cannot measure its own time")

    def utc(seat: Seat, at: float | None = None) -> time.struct_time:
        return gmtime(_wall_ms(seat) // 1000 if at is None else at)

    def reseed(seat: Seat, own: random.Random, a: Any = None, version: int = 2) -> None:
        seed(own, bits(64) if a is None else a, version)

    shared = getattr(bits, "__self__")
    return [
        (time, "time", lambda seat: _wall_ms(seat) / 1000),
        (time, "time_ns", lambda seat: _wall_ms(seat) * 1_000_000),
        (time, "monotonic", lambda seat: seat.now / 1000),
        (time, "monotonic_ns", lambda seat: seat.now * 1_000_000),
        (time, "gmtime", utc),
        (time, "localtime", utc),
        (time, "ctime", lambda seat, at=None: asctime(utc(seat, at))),
        (time, "asctime", lambda seat, at=None: asctime(at or utc(seat))),
        (time, "strftime", lambda seat, form, at=None: strftime(form, at or utc(seat))),
        (time, "sleep", _fails("a scheduler cannot sleep: use work.wake_at")),
        (time, "perf_counter", no_meter),
        (time, "perf_counter_ns", no_meter),
        (time, "process_time", no_meter),
        (time, "process_time_ns", no_meter),
        (os, "urandom", no_entropy),
        (random, "_urandom", no_entropy),
        (random, "seed", lambda seat, *given, **named: reseed(seat, shared, *given, **named)),
        (random.Random, "seed", reseed),
        (datetime, "now", _now),
        (datetime, "utcnow", _now),
        (date, "today", _today),
    ]


def install(modules: Iterable[str] = ()) -> Callable[[], None]:
    """Puts the stand-ins in place, also in modules that have imported them by name already.

    Outside a call of the kernel each does what it did. Returns what takes them away again.
    """
    undo: list[tuple[dict[str, Any], str, object]] = []
    randomness = random.getstate()
    importers = [vars(sys.modules[name]) for name in modules if name in sys.modules]
    for owner, name, stand_in in _stand_ins():
        # Classes written in C take no attributes, and a subclass would not reach who has imported
        # them: so this goes to the dict behind their `__dict__`.
        names = gc.get_referents(vars(owner))[0] if isinstance(owner, type) else vars(owner)
        real = names[name]
        switch = _switch(real, stand_in)
        places = [(names, name)]
        places += [(it, key) for it in importers for key, value in it.items() if value is real]
        for place, key in places:
            undo.append((place, key, real))
            place[key] = classmethod(switch) if owner in (date, datetime) else switch
    _forget_lookups()

    def uninstall() -> None:
        for place, key, real in undo:
            place[key] = real
        random.setstate(randomness)
        _forget_lookups()

    return uninstall


def _switch(real: Any, stand_in: Callable[..., object]) -> Callable[..., object]:
    def switch(*arguments: object, **options: object) -> object:
        if seat := _seats.get(get_ident()):
            return stand_in(seat, *arguments, **options)
        return real(*arguments, **options)

    return switch


def _forget_lookups() -> None:
    clear = getattr(sys, "_clear_internal_caches", None) or getattr(sys, "_clear_type_cache")
    clear()
