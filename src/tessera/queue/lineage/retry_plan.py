"""The stored format of a retry plan: what a durable task must discard to continue from its failure.

Only a worker knows which calls the exception handlers made, so it records the plan when the task fails.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

PLAN_PREFIX: Final = "plan:"  # starts the keys of the steps that hold a plan
ITEMS_PER_PART_MAX: Final = 25  # so that a part never becomes a blob, which a requeue could not read


class Item(Struct, frozen=True, omit_defaults=True):
    """A failed call that runs again, or a handler's call that is discarded.

    Attributes:
        name: The call's name, if users should see it.
        entry: The key of the history entry to withdraw, if any.
        discarded: The call's key, if a handler made it.
        group: The group of the call's children, if any.
    """

    name: str = ""
    entry: str = ""
    discarded: str = ""
    group: str = ""


class Part(Struct, frozen=True):
    """The output of one step of a plan. `number` runs from 1 to `total`."""

    number: int
    total: int
    items: list[Item]


def split(items: list[Item]) -> list[Part]:
    """Divide a plan into parts that each fit in a step."""
    starts = range(0, len(items), ITEMS_PER_PART_MAX)
    return [
        Part(number, len(starts), items[start : start + ITEMS_PER_PART_MAX])
        for number, start in enumerate(starts, 1)
    ]
