"""Lists without checkboxes. Each top-level item is a task, and nested items are its details."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

from tessera.plans.formats.markdown import headings, items, marks, phases
from tessera.plans.formats.markdown.document import Document, Entry, Section
from tessera.plans.model import DONE, Item, Plan

NAME: Final = "bullets"
_ANCHOR: Final = re.compile(r"\[[^\]]*\]\(#[^)]*\)")
_FIELD: Final = re.compile(r"[*_]{0,2}([^\W\d_][\w ]{1,20})[*_]{0,2}:")
_EXPLAINING: Final = (headings.Role.BACKGROUND, headings.Role.CRITERIA)
_PROSE_LINES_MAX: Final = 30
_NOTES: Final = ("notes", "references", "links", "see also", "legend", "contents", "table of contents")


def matches(document: Document) -> bool:
    """Return True if the file is essentially a list, with at most 30 lines of other text.

    A commented-out list counts too, although its items do not become tasks.
    """
    return (bool(document.entries) or document.has_commented_list) and len(
        _prose(document)
    ) <= _PROSE_LINES_MAX


def read(document: Document) -> Plan:
    """Return a plan with one task for each top-level bullet.

    A bullet is skipped if it is marked as done, is part of a table of contents, or is under a heading such as
    "Notes".
    """
    found = items.of_entries(document, {entry for entry in document.entries if entry.parent is None})
    has_tasks = not all(map(_is_note, found.values()))
    for entry, item in found.items():
        item.skipped = item.skipped or marks.of_box(entry.mark or "") or _why_skipped(item)
        if has_tasks and _is_note(item):
            item.skipped = item.skipped or "note"
        if entry.mark and item.skipped != DONE:
            text = f"Skipped because its checkbox is [{entry.mark}]. Change it to [ ] to run it."
            document.remark(entry.line, text, is_warning=True)
    _skip_ticked_sections(document, found)
    if prose := _prose(document):
        text = f"Every top-level bullet is read as a task. Other lines ignored: {len(prose)}, from here."
        document.remark(prose[0], text, is_warning=True)
    plan = Plan(NAME, items.finish(document, found))
    plan.items += phases.order(document, plan.items)
    return plan


def are_details(document: Document) -> bool:
    """Return True if the bullets seem to describe their headings, as fields or beside a description."""
    top = [entry for entry in document.entries if entry.parent is None]
    fields = {(entry.section, field[1]) for entry in top if (field := _FIELD.match(entry.text))}
    names = Counter(name for _, name in fields)
    holding = {entry.section for entry in top if entry.section.level > 1}
    described = sum(any(not _is_label(document, line) for line in each.prose) for each in holding)
    is_explained = any(next(headings.roles_above(entry), None) in _EXPLAINING for entry in top)
    is_illustrated = (
        len(holding) > 1 and bool(document.code or document.tables) and not headings.is_list(document)
    )
    return (
        is_explained
        or is_illustrated
        or 2 * described > len(holding) > 1
        or max(names.values(), default=0) > max(1, len(holding) / 2)
    )


def _why_skipped(item: Item) -> str | None:
    if _ANCHOR.fullmatch(item.title):
        return "table of contents"
    return marks.of_text(item.title) or items.under_heading(item)


def _skip_ticked_sections(document: Document, found: dict[Entry, Item]) -> None:
    """Skip the items under a heading that is marked as finished, such as "Phase 1 ✅".

    A check mark in the top-level heading is ignored.
    """
    reported: set[Section] = set()
    for entry, item in found.items():
        section = entry.section
        while section.parent and section.level > 1 and not item.skipped:
            if marks.of_status(section.title):
                item.skipped = marks.of_text(section.title)
            if item.skipped and section not in reported:
                reported.add(section)
                text = f"This heading is marked as {item.skipped}, so its items are skipped."
                document.remark(section.line, text, is_warning=True)
            section = section.parent


def _is_note(item: Item) -> bool:
    return bool(item.headings) and marks.words(item.headings[-1]) in _NOTES


def _prose(document: Document) -> list[int]:
    """Return the indexes of the prose lines, which are those outside lists and code blocks.

    A line that ends in a colon is treated as a label, and left out.
    """
    lines = (line for section in document.sections for line in section.prose if line not in document.code)
    return [line for line in lines if not _is_label(document, line)]


def _is_label(document: Document, line: int) -> bool:
    return document.lines[line].rstrip("* ").endswith(":")
