"""Order the items of a list by the phases that group them, such as `## Phase 2: API`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from itertools import pairwise
from typing import Final

from tessera.plans import numbering
from tessera.plans.formats.markdown import references
from tessera.plans.formats.markdown.document import Document, Section
from tessera.plans.model import Doubt, Item
from tessera.plans.numbering import Kind
from tessera.plans.references import Lookup

_VERSIONS: Final = ("", "v", "version", "release")


def order(document: Document, items: list[Item], summaries: Mapping[Item, Section] = {}) -> list[Item]:
    """Make the items of each phase wait for the previous phase, unless the plan states another order.

    Return one new "End of PHASE" item for each phase. It waits for the phase's items, and the next phase
    waits for it. It is not their parent, because a task's id is a hash that includes the parents.

    `summaries` are items that are listed elsewhere, but belong to the given phase.
    """
    phases: dict[tuple[str, ...], list[Item]] = defaultdict(list)
    for item in sorted(
        items, key=lambda item: summaries[item].line if item in summaries else item.place.line
    ):
        path = summaries[item].path if item in summaries else item.headings
        if depth := max((at for at, title in enumerate(path, 1) if is_phase(title)), default=0):
            phases[path[:depth]].append(item)
    ranks, lookup = {item: rank for rank, each in enumerate(phases.values()) for item in each}, Lookup(items)
    needs = ((item, other) for item in ranks for name in item.after for other in lookup.find(name))
    if (
        len(phases) < 2
        or document.is_sequential is False
        or any(ranks.get(b, 0) > ranks[a] for a, b in needs)
    ):
        return []
    _check_stated_order(document)
    versions = [[int(part) for part in re.findall(r"\d{1,9}", path[-1].split(":")[0])[:3]] for path in phases]
    is_newest_first = all(later > earlier for later, earlier in pairwise(versions))
    ends: list[Item] = []
    for headings, members in reversed(phases.items()) if is_newest_first else phases.items():
        for item in members:
            item.after += ends[-1:]
        end = Item(members[-1].place, f"End of {headings[-1]}", headings=headings, is_group=True)
        end.after += members
        ends.append(end)
    return ends


def is_phase(title: str) -> bool:
    """Return True if the number of a heading implies an order, as in "Milestone 2" or "Version 0.3"."""
    number = numbering.split(title)
    if number is None:
        return False
    return number.kind not in (None, Kind.OTHER) or (number.label in _VERSIONS and "." in number.value)


def _check_stated_order(document: Document) -> None:
    """Add a doubt for a phase that says it depends on a later one."""
    found = [each for each in document.sections if is_phase(each.title)]
    phases = [Item(document.place(each.line), each.title, body=document.text(each.prose)) for each in found]
    for phase in phases:
        phase.key = number.value if (number := numbering.split(phase.title)) else None
    index = references.Index(phases)
    for phase in phases:
        for other in references.stated(phase.body, index):
            if isinstance(other, Item) and other.place > phase.place:
                cause = f"{phase.label} depends on {other.label}, but phases run in the file's order"
                document.doubts.append(Doubt(phase.place, cause))
