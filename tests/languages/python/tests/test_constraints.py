"""Constraints that a kind has for all its tasks."""

from dataclasses import dataclass

from kelson import Attribute, Spec, Work
from kelson._framework import Kind


@dataclass(frozen=True)
class Trainer(Spec):
    CONSTRAINTS = (
        Attribute("gpu").is_("a100"),
        Attribute("disk").like("ssd*"),
        Attribute("os").unlike("bsd"),
        Attribute("machine").unique(),
        Attribute("rack").max_per(2),
        Attribute("region").cluster(),
        Attribute("zone").group_by(1),
    )

    def tend(self, work: Work) -> None:
        pass


def test_constraints_are_published_in_the_schema() -> None:
    assert Kind(Trainer).describe()["schema"]["x-kelson-constraints"] == [
        {"attribute": "gpu", "is": "a100"},
        {"attribute": "disk", "like": "ssd*"},
        {"attribute": "os", "unlike": "bsd"},
        {"attribute": "machine", "unique": True},
        {"attribute": "rack", "maxPer": 2},
        {"attribute": "region", "cluster": True},
        {"attribute": "zone", "groupBy": 1},
    ]
