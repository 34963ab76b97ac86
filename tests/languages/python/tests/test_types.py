"""Types as schemas and as JSON, and what is reckoned without a cluster."""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Annotated

import pytest
from kelson import Amount, Backoff, Check, Field, Refused, TaskState, parse
from kelson._codec import codec_of, dumps
from kelson._starts import Offer, place


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True)
class Lamp:
    """A lamp, of
    any kind."""

    watts: Annotated[int, Field("How bright.", minimum=0)]
    burns_for: timedelta | None = None
    colours: list[Colour] = field(default_factory=lambda: [Colour.RED])


def test_a_dataclass_is_a_schema_that_takes_no_null() -> None:
    assert json.loads(dumps(codec_of(Lamp).schema)) == {
        "type": "object",
        "description": "A lamp, of any kind.",
        "additionalProperties": False,
        "required": ["watts"],
        "properties": {
            "watts": {"type": "integer", "description": "How bright.", "minimum": 0},
            "burnsFor": {"type": "string", "format": "duration"},
            "colours": {
                "type": "array",
                "items": {"type": "string", "enum": ["red", "blue"]},
                "default": ["red"],
            },
        },
    }


@pytest.mark.parametrize(
    "value",
    [
        Lamp(1),
        Lamp(2, timedelta(seconds=90), [Colour.BLUE]),
        Backoff(initial=timedelta(0)),
        Amount(25, is_percent=True),
        datetime(2026, 1, 1, 0, 0, 0, 1000, tzinfo=UTC),
    ],
)
def test_what_is_written_is_read_again(value: object) -> None:
    assert parse(type(value), json.loads(dumps(value))) == value


def test_what_cannot_be_read_is_told_with_its_pointer() -> None:
    with pytest.raises(Refused, match="at '/colours/1': write one of red, blue"):
        parse(Lamp, {"watts": 1, "colours": ["red", "green"]})
    with pytest.raises(Refused, match="at '/watts': write a whole number"):
        parse(Lamp, {"watts": True})


def test_a_set_has_no_order_and_so_no_json() -> None:
    with pytest.raises(TypeError, match="has no JSON"):
        codec_of(set[str])


def test_numbers_of_a_later_kernel_are_taken_as_the_treaty_says() -> None:
    assert (TaskState(99), Check(99)) == (TaskState.OTHER, Check.UNKNOWN)


def test_pauses_grow_by_the_factor_up_to_the_longest() -> None:
    pauses = [Backoff().pause(attempts).total_seconds() for attempts in (1, 2, 3, 2**32)]
    assert pauses == [1, 1.15, 1.322, 300]


def test_tasks_are_spread_or_packed_as_in_every_sdk() -> None:
    def places(counts: list[int], load: dict[int, int], is_packed: bool) -> list[int]:
        offers = [Offer(number, number + 1, count) for number, count in enumerate(counts)]
        return [offer.id for offer in place(offers, load, is_packed)]

    assert places([5, 5], {1: 2}, False)[:4] == [1, 1, 0, 1]
    assert places([2, 4, 1], {3: 1}, True)[:5] == [2, 1, 1, 1, 1]
    assert places([2, 0, 1], {}, False) == [0, 2, 0]
