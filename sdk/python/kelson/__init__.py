"""What the author of a Kelson framework uses in Python.

A kind is a dataclass that derives from `Spec` and says in `tend` what is wanted for one workload.
A project's `scheduler.py` names its kinds in `framework = Framework(...)`.

This package decides which workloads are looked at, how slots become launches and demand, and what
waits for the next turn. It has no clock, randomness or I/O but those of the turn.

Read next: `Spec`, `Work`, `Slots`, `kelson.testing`.
"""

from ._ambient import log
from ._codec import Amount, Field, Json, Refused, parse
from ._constraints import Attribute, Constraint
from ._demand import Demand
from ._framework import Framework, Problem, Spec, call, query
from ._rows import (
    Agent,
    AgentState,
    Call,
    Check,
    Endpoint,
    Health,
    KillReason,
    Message,
    Operation,
    Refusal,
    RefusalCode,
    Rollout,
    Supply,
    Task,
    TaskState,
    Workload,
)
from ._seat import Seat
from ._slots import Backoff, Rolling, Slots
from ._starts import Choices, Started, Together
from ._template import Template
from ._work import Change, View, Work

__all__ = [
    "Agent",
    "AgentState",
    "Amount",
    "Attribute",
    "Backoff",
    "Call",
    "Change",
    "Check",
    "Choices",
    "Constraint",
    "Demand",
    "Endpoint",
    "Field",
    "Framework",
    "Health",
    "Json",
    "KillReason",
    "Message",
    "Operation",
    "Problem",
    "Refusal",
    "RefusalCode",
    "Refused",
    "Rolling",
    "Rollout",
    "Seat",
    "Slots",
    "Spec",
    "Started",
    "Supply",
    "Task",
    "TaskState",
    "Template",
    "Together",
    "View",
    "Work",
    "Workload",
    "call",
    "log",
    "parse",
    "query",
]
