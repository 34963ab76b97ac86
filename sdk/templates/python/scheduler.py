"""The scheduler of my-framework."""

from dataclasses import dataclass
from typing import Annotated

from kelson import Field, Framework, Slots, Spec, Work


@dataclass(frozen=True)
class MyKind(Spec):
    """Keeps some tasks running."""

    COUNT = "count"

    count: Annotated[int, Field("How many tasks run.", minimum=0, maximum=1000)] = 1

    def tend(self, work: Work) -> None:
        Slots.count(self.count).keep(work)


framework = Framework("my-framework", "0.1.0", kinds=[MyKind])
