"""Stop at a plan (a parsed to-do list) that may have been misread, before any task is stored.

A *doubt* is a parser's reason to think that another format may fit the file. The user must then choose a
*reading*: the file as parsed in one of those formats. A line is *unclear* if it might make a task run, or
start early, against the user's intention, and the user must correct it. A line that only keeps work from
running gets a warning instead, because nothing is lost by it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final, get_args

from tessera.core.errors import InvalidRequest
from tessera.core.models import EffectClass
from tessera.core.text.safe_text import shortened, visible
from tessera.plans import importer, settings, structured, vocabulary
from tessera.plans.graph import Lookup, ancestors
from tessera.plans.model import DROPPED, WHOLE, Item, Plan

Choose = Callable[[str, int], int]  # shows a text with that many numbered readings, and returns one number
_SHOWN_MAX: Final = 3  # causes, and titles of each reading
_UNCLEAR_LINES_MAX: Final = 10
_NOT_DONE: Final = (vocabulary.IN_REVIEW, DROPPED, "draft")  # skipped, but dependents are not held back
_PARKED: Final = "parked|parking lot|shelved|on ice|back ?burner"
_HELD_HEADING: Final = re.compile(rf"[\W\d]*(?:{_PARKED})\b(?: (?:tasks|items|ideas|work|for now))?\W*", re.I)
_HELD_TAG: Final = re.compile(
    rf"\W*(?:{_PARKED}|hold|not (?:now|yet)|later|maybe|(?:waiting (?:on|for)|awaiting) .*)\W*", re.I
)


def settled(plan: Plan, choose: Choose | None = None, stored: Callable[[], set[Item]] = set) -> Plan:
    """Return `plan` if it has no doubts, and otherwise the reading that `choose` selects.

    Without `choose`, raise `InvalidRequest` with the causes and the flag for each reading. `stored` returns
    the items that were stored without a question. They are not doubted, so that a plan can be resumed.
    Also raise `InvalidRequest` if the reading has an unclear line.
    """
    chosen = _chosen(plan, choose, stored)
    # The stored items belong to `plan`. For another reading, calling `set` yields none.
    _refuse_unclear_lines(chosen, stored if chosen is plan else set)
    return chosen


def _chosen(plan: Plan, choose: Choose | None, stored: Callable[[], set[Item]]) -> Plan:
    doubts = [doubt for doubt in plan.doubts if not (doubt.is_about_order and plan.is_sequential)]
    stored_items = stored() if any(doubt.items for doubt in doubts) else set()
    doubts = [doubt for doubt in doubts if stored_items.isdisjoint(doubt.items)]
    if not doubts:
        return plan
    distinct: dict[object, Plan] = {}
    for format in dict.fromkeys([plan.format, *(name for doubt in doubts for name in doubt.formats), WHOLE]):
        with suppress(InvalidRequest):
            other = importer.parse_plan(plan.text, doubts[0].place.file, format)
            distinct.setdefault((format.partition(":")[0], *(item.place for item in other.items)), other)
    readings = [
        replace(reading, given_encoding=plan.given_encoding) for reading in distinct.values() if reading.items
    ]
    lines = [visible(f"{doubt.place}: {doubt.cause}") for doubt in doubts[:_SHOWN_MAX]]
    lines.append(
        "Choose how to read the plan:" if choose else "No task was stored. Correct the plan, or pass:"
    )
    for number, other in enumerate(readings, 1):
        label = f"{number}. " if choose else ""
        lines.append(f"  {label}{visible(flag(other))}: {_described(other)}")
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


def _refuse_unclear_lines(plan: Plan, stored: Callable[[], set[Item]]) -> None:
    """Raise `InvalidRequest` with the unclear lines of a plan, and the correction for each.

    `stored` returns the items that already have tasks. They pass, so that a plan can be resumed. An export is
    not meant to be edited, so naming its format accepts it as it is.
    """
    is_export = plan.format in structured.FORMATS
    unclear = [(remark.place, remark.text) for remark in plan.remarks if remark.is_unclear]
    lookup = Lookup(plan.items)
    unclear += (
        (item.place, text) for item in plan.items if item.is_open for text in _unclear_parts(item, lookup)
    )
    if not unclear or (is_export and plan.given_format):
        return
    stored_items = stored()
    new_places = {item.place for item in plan.items if item.is_open and item not in stored_items}
    unclear = [(place, text) for place, text in unclear if place in new_places or not stored_items]
    if not unclear:
        return
    lines = [visible(f"{place}: {text}") for place, text in sorted(set(unclear))]
    more = [f"… and {len(lines) - _UNCLEAR_LINES_MAX:,} more"] if len(lines) > _UNCLEAR_LINES_MAX else []
    accept = f", or pass --format {plan.format} to run it as it is" if is_export else ""
    raise InvalidRequest(
        "\n".join([*lines[:_UNCLEAR_LINES_MAX], *more, f"No task was stored. Correct the plan{accept}."])
    )


def _unclear_parts(item: Item, lookup: Lookup) -> Iterator[str]:
    marks = [
        *filter(_HELD_TAG.fullmatch, vocabulary.tags(item.title)),
        *filter(_HELD_HEADING.fullmatch, item.headings),
    ]
    for mark in marks[:1]:
        yield f"{item.label} is marked {mark.strip()!r}. Write 'deferred' to skip it, or remove the mark."
    for text in settings.misplaced(item):
        if _is_setting(text, lookup):
            yield settings.describe_misplaced(text)
    groups = [ancestor for ancestor in ancestors(item) if ancestor.is_group]
    references = [reference for owner in (item, *groups) for reference in owner.after]
    for dependency in (match for reference in references for match in lookup.find(reference)):
        if dependency.skipped in _NOT_DONE or str(dependency.skipped).startswith("unknown checkbox"):
            yield (
                f"{item.label} depends on {dependency.label}, which does not run ({dependency.skipped})."
                " Mark that as open or done, or remove the dependency."
            )


def _is_setting(text: str, lookup: Lookup) -> bool:
    """Return False for words such as `after=cursor`, which are part of the task's subject."""
    name, _, value = text.rstrip(").,;").partition("=")
    if name == "after":
        return any(map(lookup.find, value.split(",")))
    if name == "proof":
        return value.startswith(("`", '"', "'"))
    return value in get_args(EffectClass) if name == "effect" else ":" in value
