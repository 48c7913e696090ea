"""Stop at a line that might make a task run, or start early, against the user's intention.

A line that only keeps work from running gets a warning instead, because nothing is lost by it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Final, get_args

from tessera.core.errors import InvalidRequest
from tessera.core.models import EffectClass
from tessera.core.text.safe_text import visible
from tessera.plans import settings, vocabulary
from tessera.plans.formats import structured
from tessera.plans.model import Item, Plan
from tessera.plans.references import Lookup

_UNCLEAR_LINES_MAX: Final = 10
_PARKED: Final = "parked|parking lot|shelved|on ice|back ?burner"
_HELD_HEADING: Final = re.compile(rf"[\W\d]*(?:{_PARKED})\b(?: (?:tasks|items|ideas|work|for now))?\W*", re.I)
_HELD_TAG: Final = re.compile(
    rf"\W*(?:{_PARKED}|hold|not (?:now|yet)|later|maybe|(?:waiting (?:on|for)|awaiting) .*)\W*", re.I
)


def _refuse_unclear_lines(plan: Plan, stored: Callable[[], set[Item]]) -> None:
    """Raise `InvalidRequest` with the unclear lines of a plan, and the correction for each.

    `stored` returns the items that already have tasks. They pass, so that a plan can be resumed. An export is
    not meant to be edited, so naming its format accepts it as it is.
    """
    is_export = plan.format in structured.FORMATS
    found = [(remark.place, remark.text) for remark in plan.remarks if remark.is_unclear]
    lookup = Lookup(plan.items)
    found += (
        (item.place, text) for item in plan.items if item.is_open for text in _unclear_parts(item, lookup)
    )
    if not found or (is_export and plan.given_format):
        return
    known = stored()
    new = {item.place for item in plan.items if item.is_open and item not in known}
    found = [(place, text) for place, text in found if place in new or not known]
    if not found:
        return
    lines = [visible(f"{place}: {text}") for place, text in sorted(set(found))]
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
            yield f"'{text}' has no effect. {settings.WHERE}"
    for other in (each for reference in item.after for each in lookup.find(reference)):
        if other.skipped == vocabulary.IN_REVIEW or str(other.skipped).startswith("unknown checkbox"):
            yield (
                f"{item.label} depends on {other.label}, which does not run ({other.skipped})."
                " Mark that as open or done, or remove the dependency."
            )


def _is_setting(text: str, lookup: Lookup) -> bool:
    """Return False for words such as `after=cursor`, which are part of the task's subject."""
    name, _, value = text.rstrip(").,;").partition("=")
    if name == "after":
        return any(map(lookup.find, value.split(",")))
    return value in get_args(EffectClass) if name == "effect" else ":" in value
