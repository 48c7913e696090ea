"""The `fix_plan.md` format of the Ralph agent loop: checkboxes under priority headings."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tessera.plans.formats.markdown import checklist, marks
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Plan

NAME: Final = "ralph-fix-plan"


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
    return plan
