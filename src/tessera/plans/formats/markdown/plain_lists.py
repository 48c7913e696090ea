"""Lists without checkboxes. Each top-level item is a task, and nested items are its details."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

from tessera.plans.formats.markdown import headings, items, marks, parts, phases
from tessera.plans.formats.markdown.document import Document, Entry, words
from tessera.plans.model import DONE, Item, Plan

BULLETS: Final = "bullets"
_ANCHOR: Final = re.compile(r"\[[^\]]*\]\(#[^)]*\)")
_FIELD: Final = re.compile(r"[*_]{0,2}([^\W\d_][\w ]{1,20})[*_]{0,2}:")
_PROSE_LINES_MAX: Final = 30
_NOTES: Final = ("notes", "references", "links", "see also", "legend", "contents", "table of contents")


def is_bullet_list(document: Document) -> bool:
    """Return True if the file is essentially a list, with at most 30 lines of other text.

    A commented-out list counts too, although its items do not become tasks.
    """
    return (bool(document.entries) or document.has_commented_list) and len(
        prose_lines(document)
    ) <= _PROSE_LINES_MAX


def read_bullets(document: Document) -> Plan:
    """Return a plan with one task for each top-level bullet.

    A bullet is skipped if it is marked as done, is part of a table of contents, or is under a heading such as
    "Notes".
    """
    found = items.of_entries(document, {entry for entry in document.entries if entry.parent is None})
    has_tasks = not all(map(_is_note, found.values()))
    for entry, item in found.items():
        item.skipped = (
            item.skipped
            or marks.of_box(entry.mark or "")
            or ("table of contents" if _ANCHOR.fullmatch(item.title) else None)
            or marks.of_text(item.title)
            or items.under_heading(item)
        )
        if has_tasks and _is_note(item):
            item.skipped = item.skipped or "note"
        if entry.mark and item.skipped != DONE:
            document.warn(
                entry.line, f"Skipped because its checkbox is [{entry.mark}]. Change it to [ ] to run it."
            )
        item.skipped = item.skipped or _state_above(document, entry)
    if prose := prose_lines(document):
        document.warn(
            prose[0],
            f"Every top-level bullet is read as a task. Other lines ignored: {len(prose)}, from here.",
        )
    listed = items.finish(document, found)
    parts.merge_details(document, found)
    return Plan(BULLETS, listed + phases.order_phases(document, listed))


def bullets_are_details(document: Document) -> bool:
    """Return True if the bullets seem to describe their headings, as fields or beside a description."""
    top = [entry for entry in document.entries if entry.parent is None]
    fields = {(entry.section, field[1]) for entry in top if (field := _FIELD.match(entry.text))}
    names = Counter(name for _, name in fields)
    holding = {entry.section for entry in top if entry.section.level > 1}
    described = sum(any(not _is_label(document, line) for line in each.prose) for each in holding)
    is_explained = any(headings.role_above(entry) in headings.EXPLAINING for entry in top)
    is_illustrated = (
        len(holding) > 1 and bool(document.code or document.tables) and not headings.is_list(document)
    )
    return (
        is_explained
        or is_illustrated
        or 2 * described > len(holding) > 1
        or max(names.values(), default=0) > max(1, len(holding) / 2)
    )


def _state_above(document: Document, entry: Entry) -> str | None:
    """Return the reason to skip a bullet under a subheading such as "Phase 1 ✅", or None."""
    for section in entry.section.lineage:
        if section.level > 1 and marks.of_status(section.title) and (state := marks.of_text(section.title)):
            document.warn(section.line, f"This heading is marked as {state}, so its items are skipped.")
            return state
    return None


def _is_note(item: Item) -> bool:
    return bool(item.headings) and words(item.headings[-1]) in _NOTES


def prose_lines(document: Document) -> list[int]:
    """Return the indexes of the prose lines, which are those outside lists and code blocks.

    A line that ends in a colon is treated as a label, and left out.
    """
    lines = (line for section in document.sections for line in section.prose if line not in document.code)
    return [line for line in lines if not _is_label(document, line)]


def _is_label(document: Document, line: int) -> bool:
    return document.lines[line].rstrip("* ").endswith(":")
