"""Rows as an author sees them; `wit/tables.wit` says what each column means.

Rows of the large tables are tuples, which `zip` cuts from columns without running any bytecode.
Numbers and flags are given their meaning only when they are asked for. Times are cluster time in
ms.
"""

import json
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property
from typing import Any, NamedTuple, Self

# Hot loops compare plain numbers: a member of an enum costs a look-up each time.
RUNNING, STOPPING = 2, 3
ENDED = frozenset((4, 5, 6, 7))
NOT_LIVE = ENDED | {STOPPING}
HEALTHY = 1
READY, STOP_ASKED, TASK_GONE = 1, 2, 16
DRAINING, AGENT_GONE = 1, 3
SILENT = frozenset((2, 3))


class _Growing(IntEnum):
    """Numbers to which a later kernel may add; those are taken for the member that is last."""

    @classmethod
    def _missing_(cls, value: object) -> Self:
        return list(cls)[-1]


class TaskState(_Growing):
    """Where a task stands. One in a state that came after this SDK, `OTHER`, has not ended."""

    STAGING = 0
    STARTING = 1
    RUNNING = 2
    STOPPING = 3
    FINISHED = 4
    FAILED = 5
    KILLED = 6
    LOST = 7
    OTHER = -1


class Check(_Growing):
    """What a task's health check says."""

    HEALTHY = 1
    UNHEALTHY = 2
    UNKNOWN = 0


class AgentState(_Growing):
    """Whether an agent can be counted on. `OTHER` came after this SDK."""

    READY = 0
    DRAINING = 1
    UNREACHABLE = 2
    GONE = 3
    OTHER = -1


class Operation(_Growing):
    """What was refused."""

    LAUNCH = 1
    KILL = 2
    FORGET = 3
    STATUS = 4
    GOOD_GENERATION = 5
    QUARANTINE = 6
    NOTE = 7
    DEMAND = 8
    WRITE = 9
    REPLY = 10
    SEND = 11
    OTHER = 0


class RefusalCode(_Growing):
    """Why something was refused. Of `OTHER` the reason alone tells."""

    NOT_OFFERED = 1
    UNKNOWN = 2
    OVER = 3
    QUARANTINED = 4
    NO_PLACE = 5
    NAMESPACE_LIMIT = 6
    BEYOND = 7
    OTHER = 0


class KillReason(IntEnum):
    """Why a task is ended. `UNHEALTHY` alone counts as a failure in `Task.attempts`."""

    REPLACED = 0
    SCALED_DOWN = 1
    REMOVED = 2
    UNHEALTHY = 3


class Health(IntEnum):
    """How a workload does."""

    HEALTHY = 0
    PROGRESSING = 1
    DEGRADED = 2
    SUSPENDED = 3


class Rollout(IntEnum):
    """Where a rollout stands."""

    PROGRESSING = 0
    COMPLETE = 1
    ROLLED_BACK = 2
    PAUSED = 3


class Workload(NamedTuple):
    """One object of a kind of the framework."""

    id: int
    generation: int
    """Grows with each change of the specification."""
    generation_since: int
    template_id: int
    """Names what its tasks are made from: equal content, equal id."""
    good_generation: int
    """The generation that was last declared good; 0: none."""
    good_template_id: int
    quarantined_generation: int
    """The generation that must not be tried; 0: none."""
    raw_kind: int
    raw_flags: int

    @property
    def is_gone(self) -> bool:
        """Whether it was removed."""
        return bool(self.raw_flags & 1)


class Task(NamedTuple):
    """One running or ended unit of a workload."""

    # In this order tasks sort by slot and then by age, and `Slots` takes the last five at once.
    slot: int
    id: int
    """Names it for ever; a later task has a larger number."""
    workload: int
    agent: int
    generation: int
    state_since: int
    attempts: int
    """How often its slot was tried in a row without a task that stayed healthy; begins at 1."""
    raw_exit_code: int
    raw_healthy_since: int
    template_id: int
    raw_state: int
    raw_health: int
    raw_flags: int
    raw_deadline: int

    @property
    def state(self) -> TaskState:
        """Where it stands."""
        return TaskState(self.raw_state)

    @property
    def health(self) -> Check:
        """What its health check says."""
        return Check(self.raw_health)

    @property
    def healthy_since(self) -> int | None:
        """Since when it is healthy without a break."""
        return self.raw_healthy_since or None

    @property
    def exit_code(self) -> int | None:
        """Its exit status."""
        return self.raw_exit_code if self.raw_exit_code >= 0 else None

    @property
    def deadline(self) -> int | None:
        """Until when it is to move off: others need its room, or it stands better elsewhere."""
        return self.raw_deadline or None

    @property
    def has_ended(self) -> bool:
        """Whether it has ended for good."""
        return self.raw_state in ENDED

    @property
    def is_live(self) -> bool:
        """Whether it has not ended and was not asked to."""
        return self.raw_state not in NOT_LIVE and not self.raw_flags & STOP_ASKED

    @property
    def is_working(self) -> bool:
        """Whether it runs, is healthy and may take traffic, as far as its agent has said."""
        return (
            self.raw_state == RUNNING
            and self.raw_flags & READY != 0
            and self.raw_health == HEALTHY
            and self.raw_healthy_since != 0
        )

    @property
    def is_ready(self) -> bool:
        """Whether it may take traffic."""
        return bool(self.raw_flags & READY)

    @property
    def is_stop_asked(self) -> bool:
        """Whether it was asked to end."""
        return bool(self.raw_flags & STOP_ASKED)

    @property
    def is_ended_by_hand(self) -> bool:
        """Whether a person ended it."""
        return bool(self.raw_flags & 4)

    @property
    def is_out_of_memory(self) -> bool:
        """Whether its limit of memory ended it."""
        return bool(self.raw_flags & 8)

    @property
    def is_agent_lost(self) -> bool:
        """Whether its agent was lost or drained under it, or it gave way to a higher priority."""
        return bool(self.raw_flags & 32)

    @property
    def is_port_taken(self) -> bool:
        """Whether it never ran because others had its ports."""
        return bool(self.raw_flags & 64)

    @property
    def is_machine_unfit(self) -> bool:
        """Whether it never ran because its machine could not start it."""
        return bool(self.raw_flags & 128)


class Supply(NamedTuple):
    """How much there is of a resource on an agent, in thousandths of one."""

    total: int
    free: int


class Agent(NamedTuple):
    """A machine that runs tasks."""

    id: int
    state_since: int
    free_cpus: int
    """In thousandths of a cpu."""
    free_memory: int
    """In bytes, as is `free_disk`."""
    free_disk: int
    raw_state: int
    raw_deadline: int
    raw_resources: list[str]
    raw_supplies: tuple[tuple[int, int], ...]

    @property
    def state(self) -> AgentState:
        """Whether it can be counted on."""
        return AgentState(self.raw_state)

    @property
    def deadline(self) -> int | None:
        """When the kernel ends what is left there of a drain."""
        return self.raw_deadline or None

    @property
    def resources(self) -> dict[str, Supply]:
        """What it has beside cpus, memory and disk, such as `gpus`."""
        supplies = zip(self.raw_resources, self.raw_supplies)
        return {name: Supply(*supply) for name, supply in supplies if any(supply)}


class Endpoint(NamedTuple):
    """Where a task can be reached. One without ports has an empty name and port 0."""

    task: int
    address: str
    name: str
    port: int


class Refusal(NamedTuple):
    """Something of the last turn that was not carried out."""

    subject: int
    """The task, workload or call that it named."""
    reason: str
    """Why, for people."""
    slot: int
    """The slot of a launch."""
    raw_operation: int
    raw_code: int

    @property
    def operation(self) -> Operation:
        """What was refused."""
        return Operation(self.raw_operation)

    @property
    def code(self) -> RefusalCode:
        """Why, for the scheduler."""
        return RefusalCode(self.raw_code)


@dataclass(frozen=True)
class Call:
    """What somebody asks by a verb that changes something."""

    id: int
    since: int
    verb: str
    caller: str
    arguments: Any
    """JSON; `kelson.parse` reads it into a type."""


@dataclass
class Message:
    """What a task has said over its socket. The task may have ended since."""

    task: Task
    number: int
    """Its number among those of its task, from 1."""
    text: str

    @cached_property
    def body(self) -> Any:
        """What it says, as JSON; `kelson.parse` reads it into a type."""
        return json.loads(self.text)
