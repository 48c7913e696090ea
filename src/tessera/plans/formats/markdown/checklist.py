"""Checklists, such as a TODO.md or a roadmap. Only checkboxes are tasks."""

from __future__ import annotations

from typing import Final

from tessera.plans.formats.markdown import items, lines, marks, prose, tables
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import DONE, Plan

NAME: Final = "checklist"


def matches(document: Document) -> bool:
    """Return True if the file has at least one open or checked checkbox.

    Plain text with one task per line does not count, even if its finished lines start with `[x]`. The `lines`
    format reads such files.
    """
    if all(entry.mark and not entry.marker for entry in document.boxes) and _has_plain_lines(document):
        return False
    return any(marks.of_box(entry.mark or "") in (None, DONE) for entry in document.boxes)


def read(document: Document) -> Plan:
    """Return a plan with one task for each checkbox. A task waits for the tasks nested under it."""
    found = items.of_boxes(document)
    items.report_ignored(document, found)
    tables.report_ignored(document)
    if _has_plain_lines(document):
        line = next(section.prose[0] for section in document.sections if section.prose)
        document.remark(line, "Lines without a checkbox are not tasks in this file.", is_warning=True)
    prose.attach_to_lone_items(document, found)
    return Plan(NAME, items.finish(document, found))


def _has_plain_lines(document: Document) -> bool:
    has_title = document.is_markdown and len(document.sections) > 1
    return not has_title and any(section.prose for section in document.sections) and lines.matches(document)
