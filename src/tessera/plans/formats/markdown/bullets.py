"""Lists without checkboxes. Each top-level item is a task, and nested items are its details."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.formats.markdown import items, marks
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import DONE, Item, Plan

NAME: Final = "bullets"
_ANCHOR: Final = re.compile(r"\[[^\]]*\]\(#[^)]*\)")
_NOTES: Final = ("notes", "references", "links", "see also", "legend", "contents", "table of contents")


def matches(document: Document) -> bool:
    """Return True if the file has a list, even if all of it is in comments."""
    return bool(document.entries) or document.has_commented_list


def read(document: Document) -> Plan:
    """Return the top-level items. Those marked as done, a table of contents and notes are skipped."""
    found = items.of_entries(document, {entry for entry in document.entries if entry.parent is None})
    has_tasks = not all(map(_is_note, found.values()))
    for entry, item in found.items():
        item.skipped = item.skipped or marks.of_box(entry.mark or "") or _why_skipped(item)
        if has_tasks and _is_note(item):
            item.skipped = item.skipped or "note"
        if entry.mark and item.skipped != DONE:
            text = f"Skipped because its checkbox is [{entry.mark}]. Change it to [ ] to run it."
            document.remark(entry.line, text, is_warning=True)
    prose = [line for section in document.sections for line in section.prose if line not in document.code]
    prose = [line for line in prose if not document.lines[line].rstrip("* ").endswith(":")]
    if prose:
        text = f"Every top-level bullet is read as a task. Other lines ignored: {len(prose)}, from here."
        document.remark(prose[0], text, is_warning=True)
    return Plan(NAME, items.finish(document, found))


def _why_skipped(item: Item) -> str | None:
    if _ANCHOR.fullmatch(item.title):
        return "table of contents"
    by_heading = next(filter(None, map(marks.of_text, item.headings)), None)
    return marks.of_text(item.title) or items.under_heading(item) or by_heading


def _is_note(item: Item) -> bool:
    return bool(item.headings) and marks.words(item.headings[-1]) in _NOTES
