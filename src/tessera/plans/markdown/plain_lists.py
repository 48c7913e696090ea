"""Plans without checkboxes.

In the format `bullets`, each top-level list item is a task, and nested items are its details. In the format
`lines`, each line of plain text is a task.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

from tessera.plans.markdown import dependencies, items, marks
from tessera.plans.markdown.document import Document, Entry, Section, words
from tessera.plans.model import DONE, Item, Plan

BULLETS: Final = "bullets"
_ANCHOR: Final = re.compile(r"\[[^\]]*\]\(#[^)]*\)")
_FIELD: Final = re.compile(r"[*_]{0,2}([^\W\d_][\w ]{1,20})[*_]{0,2}:")
_PROSE_LINES_MAX: Final = 30
_NOTES: Final = ("notes", "references", "links", "see also", "legend", "contents", "table of contents")
LINES: Final = "lines"
LABEL: Final = "a label"
_LABEL_LINE: Final = re.compile(r"(?:\S++ ){0,2}\S{0,30}[:\uff1a][*_]*+")
_COMMENT: Final = re.compile(r"#(?!\d)")  # "#12 Fix the build" is a task
_BULLET: Final = re.compile(r"^[-*+•] +")
_PROSE: Final = re.compile(r"^(?:\*\*|[>!<|\[])|[a-z]{2}[.!?] [A-Z]|[:,]$")


def is_bullet_list(document: Document) -> bool:
    """Return True if the file is essentially a list, with at most 30 lines of other text.

    A commented-out list counts too, although its items do not become tasks.
    """
    has_list = bool(document.entries) or document.has_commented_list
    return has_list and len(prose_lines(document)) <= _PROSE_LINES_MAX


def read_bullets(document: Document) -> Plan:
    """Return a plan with one task for each top-level bullet.

    A bullet is skipped if it is marked as done, is part of a table of contents, or is under a heading such as
    "Notes".
    """
    by_entry = items.of_entries(document, {entry for entry in document.entries if entry.parent is None})
    has_tasks = not all(map(_is_note, by_entry.values()))
    for entry, item in by_entry.items():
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
    plan_items = items.finish(document, by_entry)
    items.merge_details(document, by_entry)
    return Plan(BULLETS, plan_items + dependencies.order_phases(document, plan_items))


def bullets_are_details(document: Document) -> bool:
    """Return True if the bullets seem to describe their headings, as fields or beside a description."""
    top = [entry for entry in document.entries if entry.parent is None]
    fields = {(entry.section, field[1]) for entry in top if (field := _FIELD.match(entry.text))}
    names = Counter(name for _, name in fields)
    with_bullets = {entry.section for entry in top if entry.section.level > 1}
    described = sum(any(not _is_label(document, line) for line in section.prose) for section in with_bullets)
    is_explained = any(marks.role_above(entry) in marks.EXPLAINING for entry in top)
    is_illustrated = (
        len(with_bullets) > 1 and bool(document.code or document.tables) and not marks.is_list(document)
    )
    return (
        is_explained
        or is_illustrated
        or 2 * described > len(with_bullets) > 1
        or max(names.values(), default=0) > max(1, len(with_bullets) / 2)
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


def is_line_list(document: Document) -> bool:
    """Return True if the file looks like plain text with one task per line.

    Returns False if the file is mainly a bulleted list, or prose under Markdown headings.
    """
    texts = [document.lines[line].strip() for section in document.sections for line in section.prose]
    has_headings = document.is_markdown and len(document.sections) > 1
    if document.has_commented_list or (document.is_markdown and (document.code or document.tables)):
        return False
    if top := [entry for entry in document.entries if entry.parent is None and entry.marker]:
        continuations = [
            document.lines[line] for entry in top for line in entry.lines if line not in document.code
        ]
        task_like = sum(not _PROSE.search(text) for text in texts + continuations if text[:1].strip())
        is_first = any(section.prose and section.prose[0] < top[0].line for section in document.sections)
        is_minor = task_like >= len(top) or all(entry.indent for entry in top)
        return is_first and task_like > 1 and is_minor and not has_headings and not document.code
    return not has_headings or 3 * sum(bool(_PROSE.search(text)) for text in texts) <= len(texts)


def read_lines(document: Document) -> Plan:
    """Return a plan with one task for each line, except headings, labels and comments.

    A bullet below a line is not a task, but is added to that line's description.
    """
    sections = {section.line: section for section in document.sections[1:]}
    bullets = {entry.line for entry in document.entries if entry.marker}
    boxes = {entry.line: entry for entry in document.boxes}
    section = document.sections[0]
    by_entry: dict[Entry, Item] = {}
    details: dict[Item, list[int]] = {}
    last: Item | None = None
    for index in range(document.start, len(document.lines)):
        text = document.lines[index].strip()
        if index in sections and _is_heading(document, sections[index]):
            section = sections[index]
            last = None
        elif index in document.comments or not words(text) or _COMMENT.match(text):
            continue
        elif last and index in bullets:
            details.setdefault(last, []).append(index)
        else:
            last = Item(document.place(index), _BULLET.sub("", text), headings=section.path)
            last.skipped = marks.of_text(text) or items.under_heading(last)
            if _LABEL_LINE.fullmatch(text):
                last.skipped = LABEL
            if box := boxes.get(index):
                last.title = box.text
                last.box = box.box
                last.skipped = marks.of_box(box.mark or "")
            by_entry[Entry(index, 0, "", text, section)] = last
    for item, lines in details.items():
        item.body = document.text(lines)
        if item.skipped == LABEL:  # with its details, it describes work
            item.skipped = marks.of_text(item.title) or items.under_heading(item)
        document.remark(lines[0], "Bullets are read as details of the line above them.")
    if by_entry and document.is_markdown and len(sections) > 1:
        document.warn(
            next(iter(by_entry)).line, "This file has no list, so every line except headings is a task."
        )
    return Plan(LINES, items.finish(document, by_entry))


def _is_heading(document: Document, section: Section) -> bool:
    """Return True if a section's title is really a heading, and not a task followed by a `---` separator.

    Dashes count as a heading's underline only if they are about as long as the title. Each underlined heading
    is also reported to the user, through `document.remark`.
    """
    if document.lines[section.line].lstrip(" >").startswith("#"):
        return True
    underline = document.lines[section.line + 1].strip()
    is_heading = not underline.startswith("-") or abs(len(underline) - len(section.title)) <= 1
    if is_heading:
        document.remark(section.line, "This line is underlined, so it is read as a heading.")
    return is_heading
