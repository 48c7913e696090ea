"""Stop at a plan that can be read in several ways, until the user has chosen one."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import shortened, visible
from tessera.plans import reading, unclear
from tessera.plans.model import WHOLE, Item, Plan

Choose = Callable[[str, int], int]  # shows a text with that many numbered readings, and returns one number
_SHOWN_MAX: Final = 3  # causes, and titles of each reading


def settled(plan: Plan, choose: Choose | None = None, stored: Callable[[], set[Item]] = set) -> Plan:
    """Return `plan` if it has no doubts, and otherwise the reading that `choose` selects.

    Without `choose`, raise `InvalidRequest` with the causes and the flag for each reading. `stored` returns
    the items that were stored without a question. They are not doubted, so that a plan can be resumed.
    Also raise `InvalidRequest` if the reading has an unclear line.
    """
    chosen = _chosen(plan, choose, stored)
    unclear._refuse_unclear_lines(chosen, stored if chosen is plan else set)
    return chosen


def _chosen(plan: Plan, choose: Choose | None, stored: Callable[[], set[Item]]) -> Plan:
    doubts = [doubt for doubt in plan.doubts if not (doubt.is_about_order and plan.is_sequential)]
    known = stored() if any(doubt.items for doubt in doubts) else set()
    doubts = [doubt for doubt in doubts if known.isdisjoint(doubt.items)]
    if not doubts:
        return plan
    distinct: dict[object, Plan] = {}
    for format in dict.fromkeys([plan.format, *(name for doubt in doubts for name in doubt.formats), WHOLE]):
        with suppress(InvalidRequest):
            other = reading.parse(plan.text, doubts[0].place.file, format)
            distinct.setdefault((format.partition(":")[0], *(item.place for item in other.items)), other)
    readings = [replace(each, given_encoding=plan.given_encoding) for each in distinct.values() if each.items]
    lines = [visible(f"{doubt.place}: {doubt.cause}") for doubt in doubts[:_SHOWN_MAX]]
    lines.append(
        "Choose how to read the plan:" if choose else "No task was stored. Correct the plan, or pass:"
    )
    for number, other in enumerate(readings, 1):
        lines.append(f"  {f'{number}. ' if choose else ''}{visible(flag(other))}: {_described(other)}")
    lines.append(f"An agent can also convert it: tessera plan --from {shlex.quote(doubts[0].place.file)}")
    if choose is None:
        raise InvalidRequest("\n".join(lines))
    return readings[choose("\n".join(lines), len(readings)) - 1]


def flag(plan: Plan) -> str:
    """Return the command-line flag that selects a plan's reading."""
    return shlex.join(["--format", plan.format])


def _described(plan: Plan) -> str:
    titles = [shortened(item.title, 40) for item in plan.items if item.is_open]
    shown = "; ".join(titles[:_SHOWN_MAX] + ["…"] * (len(titles) > _SHOWN_MAX))
    order = " in order" if plan.is_sequential and len(titles) > 1 else ""
    return f"{len(titles):,} task{'s' * (len(titles) != 1)}{order}" + (f" ({shown})" if titles else "")
