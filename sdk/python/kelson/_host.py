"""What the kernel gives to a scheduler."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

INTERFACES = "tables", "outcome", "state", "clock", "limits", "log"


@dataclass(frozen=True, slots=True)
class Host:
    """The imported interfaces of `wit/`, in the shape that componentize-py gives them.

    They are generated while a component is built, so they have no types here. Natively
    `kelson.testing` stands in for them.
    """

    tables: Any
    outcome: Any
    state: Any
    clock: Any
    limits: Any
    log: Any
    ok: Callable[[str], object]
    err: Callable[[str], object]
