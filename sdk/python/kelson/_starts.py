"""What can be said of tasks that are to start, and which offer each of them takes."""

import heapq
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias

from ._rows import Agent

Variables: TypeAlias = Mapping[str, str] | Callable[[int], Mapping[str, str]]


@dataclass(frozen=True)
class Together:
    """Tasks start together or not at all."""

    min: int
    """How many must have a place at once, 2,000 at the most; where fewer are wanted, all."""
    until: int = 0
    """Until which cluster time the kernel may hold room back for them; 0: not at all.

    The wait begins anew where this changes, so count it from a row or a kept value, not from now.
    """


@dataclass(frozen=True)
class Choices:
    """The scheduler chooses among agents that suit and have room."""

    most: int
    """Among how many, 64 at the most."""
    key: Callable[[Agent], Any]
    """As that of `sorted`: the agent with the least is filled first."""


class Started(NamedTuple):
    """What has become of slots that want a task."""

    launched: list[int]
    """Those whose tasks start with this turn, unless the kernel refuses the look."""
    waiting: list[int]
    """Those for which there is no room yet. There is another look when there is."""


@dataclass(slots=True)
class Offer:
    """Room for some tasks on one agent, in this turn."""

    id: int
    agent: int
    left: int


def place(offers: list[Offer], load: Mapping[int, int], is_packed: bool) -> Iterator[Offer]:
    """The offer that each next task takes; `load`: how many of the workload an agent has.

    Tasks are spread over the agents that have the fewest, or packed on those that have the most,
    and then the most room. The order of offers decides the rest.
    """
    step = -1 if is_packed else 1
    heap = [
        (step * load.get(offer.agent, 0), -offer.left * is_packed, number, offer.left)
        for number, offer in enumerate(offers)
        if offer.left
    ]
    heapq.heapify(heap)
    while heap:
        rank, _, number, left = heapq.heappop(heap)
        if left > 1:
            heapq.heappush(heap, (rank + step, (1 - left) * is_packed, number, left - 1))
        yield offers[number]


def choose(offers: list[Offer], agents: Mapping[int, Agent], choices: Choices) -> Iterator[Offer]:
    """The same, in the order that the author likes."""
    for offer in sorted(offers, key=lambda offer: choices.key(agents[offer.agent])):
        yield from [offer] * offer.left
