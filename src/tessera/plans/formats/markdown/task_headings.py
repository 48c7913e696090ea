"""Plans without checkboxes, in which each task is a section such as `## Task 1: …`."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.formats.markdown import items, marks
from tessera.plans.formats.markdown.document import Document, Entry, Section
from tessera.plans.model import Item, Plan

NAME: Final = "task-headings"
_TASK: Final = re.compile(r"\W*+Task \d")
_STATUS: Final = re.compile(r"^[-* ]*+Status[*: ]++(.*)", re.M)


def matches(document: Document) -> bool:
    """Return True if at least two headings have the form "Task N"."""
    return sum(bool(_TASK.match(section.title)) for section in document.sections) > 1


def read(document: Document) -> Plan:
    """Return a plan with one item for each "Task N" section. The items run in order.

    The section's whole text, including subsections, is the item's body.
    """
    spans: dict[Section, range] = {}
    current: Section | None = None
    ends = [*(section.line for section in document.sections[1:]), len(document.lines)]
    for section, end in zip(document.sections, ends, strict=True):
        if current is None or section.level <= current.level:
            current = section if _TASK.match(section.title) else None
        if current:
            spans[current] = range(current.line + 1, end)
    found: dict[Entry, Item] = {}
    for section, span in spans.items():
        item = Item(document.place(section.line), section.title, headings=section.path[:-1])
        item.body = document.text(list(span))
        status = _STATUS.search(item.body)
        item.skipped = marks.of_text(item.title) or items.under_heading(item)
        item.skipped = item.skipped or (status and marks.of_status(status[1]))
        found[Entry(section.line, 0, "", section.title, section)] = item
    document.remark(0, "Each 'Task N' section is one task. Other sections are ignored.")
    return Plan(NAME, items.finish(document, found), is_sequential=True)
