"""The offers of a turn, which stay columns until tasks are to start from them."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from functools import cached_property
from typing import Any

# The first key of demand that is pinned to one agent.
_PINNED = 1 << 52

# Id, agent and count of the offers for one workload, by generation and the only agent that will
# do, or 0.
Offers = dict[tuple[int, int], list[tuple[int, int, int]]]


class Offered:
    """The first page of offers. No turn has the fuel for more, and the others come again."""

    def __init__(self, tables: Any) -> None:
        self._tables = tables
        self._meant = tables.offer_demands(0)
        self.count = len(self._meant.workload)
        self.workloads: set[int] = set(self._meant.workload)

    def of(self, workload: int) -> Offers:
        """Makes those of one workload."""
        if workload not in self.workloads:
            return {}
        page, order, owner = self._page, self._order, self._meant.workload.__getitem__
        first = bisect_left(order, workload, key=owner)
        own = order[first : bisect_right(order, workload, first, key=owner)]
        columns = self._meant.generation, page.key, page.offer, page.agent, page.count
        generations, keys, *cells = [map(column.__getitem__, own) for column in columns]
        offers: Offers = defaultdict(list)
        for generation, key, offer in zip(generations, keys, zip(*cells)):
            # An offer is taken for what it is, whichever instance has asked for it.
            offers[generation, offer[1] if key >= _PINNED else 0].append(offer)
        return offers

    @cached_property
    def _page(self) -> Any:
        return self._tables.offers(0)

    @cached_property
    def _order(self) -> list[int]:
        """The rows by workload, and then as they came."""
        return sorted(range(self.count), key=self._meant.workload.__getitem__)
