"""Order the items of a list by the phases that group them, such as `## Phase 2: API`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from itertools import pairwise
from typing import Final

from tessera.plans import numbering
from tessera.plans.formats.markdown import dependencies
from tessera.plans.formats.markdown.document import Document, Section
from tessera.plans.model import Doubt, Item
from tessera.plans.references import ancestors

_VERSIONS: Final = ("", "v", "version", "release")


def order_phases(document: Document, items: list[Item], summaries: Mapping[Item, Section] = {}) -> list[Item]:
    """Make the items of each phase wait for the previous phase.

    Return one new "End of PHASE" item for each phase. It waits for the phase's items, and the next phase
    waits for it. It is not their parent, because a task's id is a hash that includes the parents.

    `summaries` are items that are listed elsewhere, but belong to the given phase, as do their parts.
    """
    phases: dict[tuple[str, ...], list[Item]] = defaultdict(list)
    titles = {section.path for section in document.sections if section.is_title}
    homes = {
        item: summaries[each] for item in items for each in (*ancestors(item), item) if each in summaries
    }
    for item in sorted(items, key=lambda item: homes[item].line if item in homes else item.place.line):
        path = homes[item].path if item in homes else item.headings
        depth = max((at for at, title in enumerate(path, 1) if is_phase(title)), default=0)
        if depth and path[:depth] not in titles:
            phases[path[:depth]].append(item)
    if len(phases) < 2 or document.is_sequential is False:
        return []
    _check_stated_order(document)
    versions = [[int(part) for part in re.findall(r"\d{1,9}", path[-1].split(":")[0])[:3]] for path in phases]
    is_newest_first = all(later > earlier for later, earlier in pairwise(versions))
    ends: list[Item] = []
    for headings, members in reversed(phases.items()) if is_newest_first else phases.items():
        for item in members:
            item.follows += ends[-1:]
        # The earlier phases still count if every item of this one runs out of turn.
        awaited = members + (ends[-1:] if all(item.after for item in members) else [])
        ends.append(
            Item(
                members[-1].place, f"End of {headings[-1]}", headings=headings, follows=awaited, is_group=True
            )
        )
    return ends


def is_phase(title: str) -> bool:
    """Return True if the number of a heading implies an order, as in "Milestone 2" or "Version 0.3"."""
    number = numbering.parts(title)
    return number.kind not in (None, numbering.Kind.OTHER) or (
        number.label in _VERSIONS and "." in number.value
    )


def _check_stated_order(document: Document) -> None:
    """Add a doubt for a phase that says it depends on a later one."""
    phases = [
        Item(
            document.place(each.line),
            each.title,
            numbering.parts(each.title).value,
            document.text(each.prose),
        )
        for each in document.sections
        if is_phase(each.title)
    ]
    index = dependencies.Index(phases)
    for phase in phases:
        for other in dependencies._stated_in(phase.body, index):
            if isinstance(other, Item) and other.place > phase.place:
                cause = f"{phase.label} depends on {other.label}, but phases run in the file's order"
                document.doubts.append(Doubt(phase.place, cause))
