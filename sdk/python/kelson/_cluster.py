"""The seat's rows, kept up to date from turn to turn. A cache, which `restore` fills anew."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import count, filterfalse, repeat
from typing import Any, TypeVar

from ._rows import AGENT_GONE, TASK_GONE, Agent, Task, Workload

R = TypeVar("R", bound=tuple[Any, ...])


# In the order of `tables.pages`.
_TABLES = ("workloads", "tasks", "agents", "offers", "refusals", "calls", "messages")


def pages_of(tables: Any, name: str) -> Iterator[tuple[int, Any]]:
    """The pages of one of the call's tables, with their numbers."""
    for number in range(tables.pages(_TABLES.index(name))):
        yield number, getattr(tables, name)(number)


def pages(table: Callable[[int], Any], column: str) -> Iterator[tuple[int, Any]]:
    """The pages of a table with their numbers, up to the first in which `column` is empty."""
    for number in count():
        page = table(number)
        if not getattr(page, column):
            return
        yield number, page


def rows(kind: type[R], *columns: Iterable[object]) -> Iterator[R]:
    """Cuts rows from columns. `kind(...)` would run bytecode for each; this does not."""
    return map(tuple.__new__, repeat(kind), zip(*columns))


class Cluster:
    """All that the seat may see, and which workloads were touched by what was read last."""

    def __init__(self) -> None:
        self.workloads: dict[int, Workload] = {}
        self.tasks: dict[int, Task] = {}
        self.agents: dict[int, Agent] = {}
        self.names: dict[int, str] = {}
        # By kind and name, of those that were not removed.
        self.ids: dict[tuple[int, str], int] = {}
        # The states of the few agents that are not ready.
        self.unready: dict[int, int] = {}
        self.changed: set[int] = set()
        self._of_workload: defaultdict[int, dict[int, Task]] = defaultdict(dict)
        # For each agent, the workload of each of its tasks.
        self._on_agent: defaultdict[int, dict[int, int]] = defaultdict(dict)
        # Agents that are gone, for as long as a task names them.
        self._gone: set[int] = set()

    def tasks_of(self, workload: int) -> list[Task]:
        """The tasks of a workload, by slot and then by age."""
        tasks = self._of_workload.get(workload)
        return sorted(tasks.values()) if tasks else []

    def size_of(self, workload: int) -> int:
        """How many tasks a workload has."""
        return len(self._of_workload.get(workload, ()))

    def read(self, tables: Any) -> int:
        """Takes the rows that this call is shown. Returns how many of workloads and tasks."""
        shown = 0
        for number, page in pages_of(tables, "agents"):
            self._put_agents(tables, number, page)
        for _, page in pages_of(tables, "workloads"):
            self._put_workloads(tables, page)
            shown += len(page.id)
        for number, page in pages_of(tables, "tasks"):
            self._put_tasks(page, tables.task_deadlines(number) or repeat(0))
            shown += len(page.id)
        if self._gone:
            self._drop_agents()
        return shown

    def drop(self, workload: int) -> None:
        """Lets go of a workload that was removed, unless it still has tasks."""
        if self._of_workload.get(workload):
            return
        self._of_workload.pop(workload, None)
        if row := self.workloads.pop(workload, None):
            self._unname(workload, (row.raw_kind, self.names.pop(workload)))

    def _drop_agents(self) -> None:
        for agent in list(filterfalse(self._on_agent.get, self._gone)):
            self._gone.remove(agent)
            if self.unready.get(agent) == AGENT_GONE:
                del self.agents[agent], self.unready[agent]
                self._on_agent.pop(agent, None)

    def _unname(self, workload: int, name: tuple[int, str]) -> None:
        if self.ids.get(name) == workload:
            del self.ids[name]

    def _put_agents(self, tables: Any, number: int, page: Any) -> None:
        names = tables.resource_names()
        others = [tables.agent_resource(number, place) for place in range(len(names))]
        supplies = zip(*(zip(it.total, it.free) for it in others)) if others else repeat(())
        agents = rows(
            Agent,
            page.agent,
            page.agent_since,
            page.free_cpus,
            page.free_memory,
            page.free_disk,
            page.agent_state,
            page.agent_deadline,
            repeat(names),
            supplies,
        )
        self.agents.update(zip(page.agent, agents))
        for agent, state in zip(page.agent, page.agent_state):
            if self.unready.get(agent, 0) != state:
                self.changed.update(self._on_agent.get(agent, {}).values())
                if state == AGENT_GONE:
                    self._gone.add(agent)
                if state:
                    self.unready[agent] = state
                else:
                    del self.unready[agent]

    def _put_workloads(self, tables: Any, page: Any) -> None:
        self.changed.update(page.id)
        for row in rows(
            Workload,
            page.id,
            page.generation,
            page.generation_since,
            page.template_id,
            page.good_generation,
            page.good_template_id,
            page.quarantined_generation,
            page.kind,
            page.workload_flags,
        ):
            before = self.workloads.get(row.id)
            self.workloads[row.id] = row
            if before is None:
                name = self.names[row.id] = tables.workload_name(row.id) or f"wkl_{row.id}"
                if not row.is_gone:
                    self.ids[row.raw_kind, name] = row.id
            elif row.is_gone:
                # A row that is gone may carry no more than its id.
                self._unname(row.id, (before.raw_kind, self.names[row.id]))

    def _put_tasks(self, page: Any, deadlines: Iterable[int]) -> None:
        tasks, of_workload, on_agent = self.tasks, self._of_workload, self._on_agent
        touch = self.changed.add
        for task in rows(
            Task,
            page.slot,
            page.id,
            page.workload,
            page.agent,
            page.generation,
            page.state_since,
            page.attempts,
            page.exit_code,
            page.healthy_since,
            page.template_id,
            page.task_state,
            page.health,
            page.task_flags,
            deadlines,
        ):
            number, workload = task.id, task.workload
            if not task.raw_flags & TASK_GONE:
                tasks[number] = of_workload[workload][number] = task
                on_agent[task.agent][number] = workload
                touch(workload)
            elif before := tasks.pop(number, None):
                del of_workload[before.workload][number], on_agent[before.agent][number]
                touch(before.workload)
