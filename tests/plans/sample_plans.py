"""Build plans without a file."""

from __future__ import annotations

from typing import Any

from tessera.plans.model import Item, Place, Plan


def plan_of(*items: Item, **fields: Any) -> Plan:
    for line, one in enumerate(items, 1):
        one.place = Place("plan.md", line)
    return Plan("test", list(items), **fields)


def item(title: str, *after: Item | str, **fields: Any) -> Item:
    return Item(Place("", 0), title, after=list(after), **fields)


def phases(size: int) -> Plan:
    first = item("First", is_group=True)
    second = item("Second", first, is_group=True)
    earlier, later = ([item(f"Step {n}", parent=phase) for n in range(size)] for phase in (first, second))
    return plan_of(first, *earlier, second, *later)
