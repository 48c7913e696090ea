"""Read plans (to-do lists) written in Markdown or plain text.

`parser` turns the text into a `Document`, `detection` chooses a format, and that format's reader in
`_READERS` returns the `Plan`. Besides its items, a plan has *remarks*, which are notes and warnings for the
user, and *doubts*, which are signs of a misreading that the user is asked about. An item's *background* is
the text around it that belongs to no item.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import PurePath
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans.graph import hold_dependents
from tessera.plans.markdown import (
    checklists,
    detection,
    items,
    plain_lists,
    sections,
    spec_kit,
    tables,
    tool_formats,
)
from tessera.plans.markdown.document import Document
from tessera.plans.markdown.parser import parse
from tessera.plans.model import WHOLE, Item, Place, Plan, Remark

_WHOLE_FILE_FORMATS: Final = (tool_formats.BACKLOG, WHOLE)  # the task is the whole file
_FORMATS_WITHOUT_BACKGROUND: Final = (*_WHOLE_FILE_FORMATS, spec_kit.NAME, plain_lists.LINES)
_TITLE_CHARS_MAX: Final = 200
_NUMBERED: Final = re.compile(r"[*_]{0,2}(?:Step \d|\d+[.)])", re.I)


def read(text: str, file: str, format: str | None = None) -> Plan:
    """Parse the Markdown or plain-text plan in `text`.

    `format` is one of `FORMATS`, optionally followed by a colon and the only heading to read below. By
    default it is detected, and the plan may have `doubts`. Raise `InvalidRequest` if `text` cannot be parsed.
    """
    document = parse(text, file)
    full_format = format or detection.format_of(document)
    format_name, _, heading = full_format.partition(":")
    selection = document.below(heading) if heading else document
    # Section 0 is always present, and has no heading.
    if heading and not (selection.sections[1:] or selection.entries or selection.tables):
        raise InvalidRequest(f"{file}: there is no list or section below a heading {heading!r}")
    plan = _READERS[format_name](selection)
    plan.format = full_format
    if format_name not in _WHOLE_FILE_FORMATS:
        plan.remarks += document.remarks
    # If the user chose the format, no question is asked, so the doubts become warnings.
    plan.remarks += (
        Remark(doubt.place, doubt.cause, is_warning=format is not None) for doubt in document.doubts
    )
    if format_name not in _FORMATS_WITHOUT_BACKGROUND:
        items.attach_background(document, plan.items)
    # An item with `spans` covers several list entries, which an earlier import may have stored as separate
    # tasks.
    if any(item.spans for item in plan.items):
        plan.list_items = _list_items(replace(document, remarks=[], doubts=[]))
    hold_dependents(plan)
    if document.is_sequential is None:
        # Below a selected heading, the tasks run in order unless the list starts with a bullet.
        if heading and (not selection.entries or selection.entries[0].marker[:1].isdigit()):
            plan.is_sequential = True
        plan.unordered_steps = _unordered_steps(document, plan)
    else:
        plan.is_sequential = document.is_sequential
        plan.is_declared_parallel = not document.is_sequential
    if format is None:
        plan.doubts = [*detection.doubts(document, plan), *document.doubts]
    plan.remarks = sorted(dict.fromkeys(plan.remarks), key=lambda remark: remark.place.line)
    return plan


def _read_whole(document: Document) -> Plan:
    """Read the whole file as one task, which is named after its first heading or line."""
    text = "\n".join(document.lines).strip()
    first_line = next(filter(str.strip, document.lines[document.start :]), PurePath(document.file).name)
    has_heading = len(document.sections) > 1  # section 0 is the text before the first heading
    title = document.sections[1].title if has_heading else first_line.strip()[:_TITLE_CHARS_MAX]
    item = Item(document.place(0), title, body=text, spans=[range(1, len(document.lines) + 1)])
    return Plan(WHOLE, [item] if text else [])


def _list_items(document: Document) -> list[Item]:
    """Return an item for each checkbox, or else for each row, line or bullet."""
    name = detection.list_format(document)
    if name in (checklists.OPENSPEC, checklists.RALPH, checklists.CHECKLIST):
        return items.finish(document, items.of_boxes(document))
    return _READERS[name](document).items if name else []


def _unordered_steps(document: Document, plan: Plan) -> Place | None:
    """Detect tasks that are numbered, as if they should run in order, but have no dependencies.

    Return the file and line of the first numbered task. Return None if fewer than two open tasks are
    numbered, or if any of them has a dependency.
    """
    numbered_places = {document.place(entry.line) for entry in document.entries if entry.marker[:1].isdigit()}
    steps = [
        item
        for item in plan.items
        if item.is_open and (item.place in numbered_places or _NUMBERED.match(item.title))
    ]
    has_order = any(item.after or item.follows for item in steps)
    return steps[0].place if len(steps) > 1 and not has_order else None


_READERS: Final[dict[str, Callable[[Document], Plan]]] = {
    tool_formats.BACKLOG: tool_formats.read_backlog,
    spec_kit.NAME: spec_kit.read,
    tool_formats.KIRO: tool_formats.read_kiro,
    checklists.STEPS: checklists.read_steps,
    checklists.CHECKLIST: checklists.read_checklist,
    sections.NAME: sections.read,
    tool_formats.TODOS: tool_formats.read_todos,
    tool_formats.TASK_ELEMENTS: tool_formats.read_task_elements,
    tables.NAME: tables.read,
    plain_lists.LINES: plain_lists.read_lines,
    plain_lists.BULLETS: plain_lists.read_bullets,
    WHOLE: _read_whole,
    checklists.OPENSPEC: checklists.read_checklist,
    checklists.RALPH: checklists.read_with_priorities,
}
FORMATS: Final = tuple(_READERS)
