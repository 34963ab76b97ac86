"""Constraints that a kind has for all its tasks."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Constraint:
    """One thing that must hold where a task goes; an `Attribute` makes it."""

    attribute: str
    rule: str
    value: str | int


@dataclass(frozen=True)
class Attribute:
    """An attribute of agents, which all have `machine`: `Attribute("gpu").is_("a100")`."""

    name: str

    def is_(self, value: str) -> Constraint:
        """It has this value."""
        return Constraint(self.name, "is", value)

    def like(self, pattern: str) -> Constraint:
        """Its value is like this: `*` stands for any characters, `|` between alternatives."""
        return Constraint(self.name, "like", pattern)

    def unlike(self, pattern: str) -> Constraint:
        """Its value is not like this, or the agent does not have it."""
        return Constraint(self.name, "unlike", pattern)

    def unique(self) -> Constraint:
        """Each value has one task at the most."""
        return Constraint(self.name, "unique", True)

    def max_per(self, tasks: int) -> Constraint:
        """Each value has so many tasks at the most."""
        return Constraint(self.name, "maxPer", tasks)

    def cluster(self) -> Constraint:
        """All tasks have the same value."""
        return Constraint(self.name, "cluster", True)

    def group_by(self, tasks: int) -> Constraint:
        """Values differ by so many tasks at the most."""
        return Constraint(self.name, "groupBy", tasks)
