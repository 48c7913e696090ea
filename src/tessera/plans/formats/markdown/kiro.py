"""The Kiro IDE's `tasks.md` format: checkboxes numbered `1.` and `1.1`, which run in order."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.formats.markdown import dependencies, items, marks
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Item, Plan

KIRO: Final = "kiro"
_KIRO_NUMBER: Final = re.compile(r"\d+\.[\d.]* ")
_KIRO_REQUIREMENTS: Final = re.compile(r"[_*]Requirements?:")
_KIRO_UNFINISHED: Final = ("-", "~")  # in progress, and queued


def is_kiro(document: Document) -> bool:
    """Return True if the file looks like a task list written by the Kiro IDE.

    Most checkboxes must be numbered. One more sign is required: a path under `.kiro/`, the title
    "Implementation Plan", or `_Requirements:` bullets.
    """
    numbered = sum(bool(_KIRO_NUMBER.match(entry.text)) for entry in document.boxes)
    return 2 * numbered > len(document.boxes) and (
        ".kiro/" in document.file
        or any(section.title.startswith("Implementation Plan") for section in document.sections[:2])
        or any(_KIRO_REQUIREMENTS.match(entry.text) for entry in document.entries)
    )


def read_kiro(document: Document) -> Plan:
    """Read a Kiro task list into a plan whose tasks run in order.

    If a task has subtasks and no description, only its subtasks are run. Optional tasks, written `[ ]*`, are
    skipped.
    """
    found = items.of_boxes(document, lambda mark: None if mark in _KIRO_UNFINISHED else marks.of_box(mark))
    items.report_ignored(document, found, has_notes=True)
    numbered: dict[str, Item] = {}
    for item in found.values():
        if number := dependencies.key_of(item.title):
            numbered[number] = item
            item.parent = item.parent or numbered.get(number.rpartition(".")[0])  # parts may be unindented
        if item.parent and not item.parent.body:
            item.parent.is_group = True
        if item.parent and item.parent.skipped == "optional":
            item.skipped = item.skipped or item.parent.skipped
    for entry, item in found.items():
        if entry.mark in _KIRO_UNFINISHED and not item.skipped and not item.is_group:
            document.remark(
                entry.line,
                f"[{entry.mark}] means started or queued in Kiro, so this task will run. Tick it to skip it.",
                is_warning=entry.mark == "-",
            )
    return Plan(KIRO, items.finish(document, found), is_sequential=True)
