"""The `fix_plan.md` format of the Ralph agent loop: checkboxes under priority headings."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from tessera.plans.formats.markdown import checklist, marks
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Item, Plan

NAME: Final = "ralph-fix-plan"
_PHASE: Final = re.compile(r"\W*+(?:phase|stage|milestone|sprint) \d", re.I)


def matches(document: Document) -> bool:
    """Return True if the file looks like a `fix_plan.md` from Ralph, a tool that runs an agent in a loop.

    The file must be a checklist, and have one of these signs: "fix plan" in the file name, "fix plan" in a
    heading, or a heading "High Priority".
    """
    names = [marks.words(name) for name in (document.file, *(section.title for section in document.sections))]
    return checklist.matches(document) and any(
        "fix plan" in name or name == "high priority" for name in names
    )


def read(document: Document) -> Plan:
    """Return a plan with one task for each checkbox, taking priorities from the headings."""
    plan = replace(checklist.read(document), format=NAME)
    priorities = {
        title: marks.priority(title)
        for title in {title for item in plan.items for title in item.headings}
        if "priority" in title.lower() or marks.words(title).startswith(("critical", "urgent", "p0", "p1"))
    }
    for item in plan.items:
        item.priority = next((priorities[title] for title in item.headings[::-1] if title in priorities), 0)
    phases: dict[tuple[str, ...], list[Item]] = {}
    has_priorities = False
    for item in plan.items:
        if depth := next((at for at, title in enumerate(item.headings, 1) if _PHASE.match(title)), 0):
            phases.setdefault(item.headings[:depth], []).append(item)
            has_priorities |= any(title in priorities for title in item.headings[depth:])
    if has_priorities and document.is_sequential is not False:
        plan.items += _order_phases(phases)
    return plan


def _order_phases(phases: dict[tuple[str, ...], list[Item]]) -> list[Item]:
    """Make the items of each phase wait for the previous phase to finish.

    Return one new "End of PHASE" item for each phase. That item waits for the phase's items, and the next
    phase waits for it.
    """
    ends: list[Item] = []
    for headings, members in phases.items():
        for item in members:
            item.after += ends[-1:]
        # Not the items' parent: a task id is a hash that includes the parents, so the ids would change.
        end = Item(members[-1].place, f"End of {headings[-1]}", headings=headings, is_group=True)
        end.after += members
        ends.append(end)
    return ends
