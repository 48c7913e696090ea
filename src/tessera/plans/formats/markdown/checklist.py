"""Checklists, such as a TODO.md or a roadmap. Only checkboxes are tasks."""

from __future__ import annotations

from typing import Final

from tessera.plans.formats.markdown import items, marks, prose
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import DONE, Plan

NAME: Final = "checklist"


def matches(document: Document) -> bool:
    """Return True if the file has an empty or a ticked checkbox."""
    return any(marks.of_box(entry.mark or "") in (None, DONE) for entry in document.boxes)


def read(document: Document) -> Plan:
    """Return the checkboxes. One that has others below it runs after them."""
    found = items.of_boxes(document)
    items.report_ignored(document, found)
    prose.attach_to_lone_items(document, found)
    return Plan(NAME, items.finish(document, found))
