"""A kind as a dataclass, and a framework of such kinds."""

import dataclasses
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Self, TypeVar

from ._codec import Json, Unreadable, codec_of, dumps, key_of, parse, pointer_to
from ._constraints import Constraint
from ._rows import Call, Message
from ._seat import Seat
from ._work import Change, View, Work

OfCall = TypeVar("OfCall", bound=Callable[[Any, Change, Call], object])
OfQuery = TypeVar("OfQuery", bound=Callable[[Any, View, Json], object])
OfSeatCall = TypeVar("OfSeatCall", bound=Callable[[Seat, Call], object])
OfSeatQuery = TypeVar("OfSeatQuery", bound=Callable[[Seat, Json], object])

_MARK = "_kelson_verb"


@dataclass(frozen=True)
class Problem:
    """Something wrong with a specification, beyond its schema."""

    field: str | tuple[str | int, ...]
    """A field or the way to one, which becomes file and line: `"max_surge"`, `("ports", 0)`."""
    message: str
    """What is wrong and what to do."""


class Spec(ABC):
    """The specification of a kind, which has the name of the class: a frozen dataclass.

    Its fields stand beside those of a task template (`run`, `resources`, `ports` and so on), in
    camel case. Their types, defaults and `Field`s are the schema; the docstring is shown in
    editors. An instance may be dropped at any time: what is to be remembered is kept by
    `work.keep`.
    """

    COUNT: ClassVar[str | None] = None
    """The field that says how many tasks are to run, for `kelson status`."""
    PER_AGENT: ClassVar[bool] = False
    """Whether it wants a task on each agent: it is looked at whenever agents change."""
    AUTOSCALES: ClassVar[bool] = False
    """Whether manifests may have `autoscale`, which then sets the field `COUNT`."""
    RESTARTS_IN_PLACE: ClassVar[bool] = False
    """Whether agents restart its failed tasks in place, even without a control plane."""
    CONSTRAINTS: ClassVar[Sequence[Constraint]] = ()
    """What holds for the tasks of each of its workloads, beside the constraints of the manifest."""
    KEPT_FORM: ClassVar[int] = 0
    """Counts the forms that its kept values have had; raise it where they need `migrate`."""

    @abstractmethod
    def tend(self, work: Work) -> None:
        """Says all that is wanted for one workload, whenever something about it has changed.

        It may be called more often than that. It is not called for one that was removed, whose
        tasks and kept values are cleared away.
        """

    def validate(self, whole: Json) -> Iterable[Problem]:
        """What is wrong beyond the schema; `whole` is all of the specification."""
        return ()

    def validate_change(self, before: Self) -> Iterable[Problem]:
        """What cannot change from `before`, so that `kelson plan` tells and no commit brings it.

        It is not asked of every change: `tend` has the last word.
        """
        return ()

    def given_variables(self) -> Iterable[str]:
        """The variables that it gives to tasks as it starts them, which manifests may name."""
        return ()

    def migrate(self, change: Change, form: int) -> None:
        """Brings what is kept of a workload from an earlier form to `KEPT_FORM`.

        It is called once, before `tend`, `hear` or a verb of the kind sees it. Its writes become
        true together, so they must be no more than one turn holds. After `Refused` none does: the
        workload is Degraded, and it is asked again at the next look.
        """

    def hear(self, change: Change, messages: Sequence[Message]) -> None:
        """Takes what tasks of the workload have said, those of each in their order.

        That is gone afterwards: keep what matters. Where tasks say more at once than a turn holds,
        the same may come again. A `Refused`, which `parse` raises too, drops all of these messages:
        catch it for each.
        """


def call(method: OfCall) -> OfCall:
    """Makes a method of a kind the verb of its name, which changes something.

    The argument `name` says of which workload. What it returns is the answer, as JSON.
    """
    setattr(method, _MARK, "call")
    return method


def query(method: OfQuery) -> OfQuery:
    """The same for a verb that only reads."""
    setattr(method, _MARK, "query")
    return method


class Kind:
    """What is known of the class of a kind."""

    def __init__(self, spec: type[Spec]) -> None:
        self.spec, self.name = spec, spec.__name__
        if "__dataclass_fields__" not in vars(spec):
            raise TypeError(f"{self.name} needs @dataclass(frozen=True)")
        if spec.__abstractmethods__:
            raise TypeError(f"{self.name} needs a method tend(self, work)")
        self.codec = codec_of(spec)
        if spec.COUNT and key_of(spec.COUNT) not in self.codec.schema["properties"]:
            raise TypeError(f"{self.name}.COUNT is not a field name: {spec.COUNT}")
        self.hears = spec.hear is not Spec.hear
        self.verbs: dict[tuple[str, str], Callable[..., object]] = {}
        for name in dir(spec):
            if sort := getattr(getattr(spec, name, None), _MARK, None):
                self.verbs[sort, _verb(name)] = getattr(spec, name)

    def describe(self) -> Json:
        schema = self.codec.schema | {
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "$ref": "urn:kelson:template",
            "title": self.name,
            "unevaluatedProperties": False,
        }
        del schema["additionalProperties"]
        if self.spec.PER_AGENT:
            schema["x-kelson-per-agent"] = True
        if self.spec.AUTOSCALES:
            schema["x-kelson-autoscale"] = True
        if self.spec.RESTARTS_IN_PLACE:
            schema["x-kelson-restart-in-place"] = True
        if self.spec.CONSTRAINTS:
            schema["x-kelson-constraints"] = [
                {"attribute": it.attribute, it.rule: it.value} for it in self.spec.CONSTRAINTS
            ]
        count = {"count": f"/{key_of(self.spec.COUNT)}"} if self.spec.COUNT else {}
        return {"kind": self.name, "schema": schema, "templates": [""], **count}

    def validate(self, whole: Json, before: Json) -> list[Json]:
        try:
            spec: Spec = self.codec.read(whole)
        except Unreadable as error:
            return [{"pointer": error.pointer, "message": error.message}]
        problems = list(spec.validate(whole))
        # Against a specification that this version cannot read, nothing is said.
        if (old := self.read(before)) is not None:
            problems += spec.validate_change(old)
        return [{"pointer": _pointer(it, whole), "message": it.message} for it in problems]

    def read(self, whole: Json) -> Spec | None:
        try:
            return parse(self.spec, whole)
        except Unreadable:
            return None


def _pointer(problem: Problem, value: Json) -> str:
    pointer = ""
    for step in (problem.field,) if isinstance(problem.field, str) else problem.field:
        # Keys of a mapping, such as the names of variables, stay as they are written.
        if isinstance(step, str) and not (isinstance(value, dict) and step in value):
            step = key_of(step)
        pointer += pointer_to(step)
        try:
            value = value[step]
        except (LookupError, TypeError):
            value = None
    return pointer


class Framework:
    """A name, a version and kinds. A project's `scheduler.py` has one, named `framework`.

    Args:
        name: 1 to 63 of a-z, 0-9 and -.
        config: the dataclass of `spec.config` of the Framework, which `Seat.config` tells. All
            workloads are looked at when that changes.
    """

    def __init__(
        self, name: str, version: str, *, kinds: Iterable[type[Spec]], config: type | None = None
    ) -> None:
        self.name, self.version = name, version
        self._kinds = [Kind(spec) for spec in kinds]
        self._config = config
        self._calls: dict[str, Callable[[Seat, Call], object]] = {}
        self._queries: dict[str, Callable[[Seat, Json], object]] = {}
        described: Json = {"name": name, "version": version}
        described["kinds"] = [kind.describe() for kind in self._kinds]
        if config is not None:
            if not dataclasses.is_dataclass(config):
                raise TypeError(f"{config.__name__} needs @dataclass(frozen=True)")
            schema = codec_of(config).schema
            # One that is absent is checked as null.
            may_be_absent = {} if "required" in schema else {"type": ["object", "null"]}
            described["configSchema"] = schema | may_be_absent
        # Made now, so that what is wrong with a type is told by the build.
        self._description = dumps(described)

    def call(self, function: OfSeatCall) -> OfSeatCall:
        """Makes a function a verb that changes the seat's state. All workloads are looked at."""
        self._calls[_verb(function.__name__)] = function
        return function

    def query(self, function: OfSeatQuery) -> OfSeatQuery:
        """Makes a function a verb that only reads, and is about no single workload."""
        self._queries[_verb(function.__name__)] = function
        return function


def _verb(name: str) -> str:
    return name.strip("_").replace("_", "-")
