"""Read plans written in Markdown or plain text.

`parser` turns the text into a `Document`, `detection` chooses a format, and that format's reader in
`_READERS` returns the plan.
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

_SELF_CONTAINED: Final = (tool_formats.BACKLOG, WHOLE)  # the task is the whole file
_WITHOUT_BACKGROUND: Final = (*_SELF_CONTAINED, spec_kit.NAME, plain_lists.LINES)
_NUMBERED: Final = re.compile(r"[*_]{0,2}(?:Step \d|\d+[.)])", re.I)


def read(text: str, file: str, format: str | None = None) -> Plan:
    """Parse the Markdown or plain-text plan in `text`.

    `format` is one of `FORMATS`, optionally followed by a colon and the only heading to read below. By
    default it is detected, and the plan may have `doubts`. Raise `InvalidRequest` if `text` cannot be parsed.
    """
    document = parse(text, file)
    chosen = format or detection.format_of(document)
    name, _, heading = chosen.partition(":")
    part = document.below(heading) if heading else document
    if heading and not (part.sections[1:] or part.entries or part.tables):
        raise InvalidRequest(f"{file}: there is no list or section below a heading {heading!r}")
    plan = _READERS[name](part)
    plan.format = chosen
    plan.remarks += document.remarks if name not in _SELF_CONTAINED else ()
    plan.remarks += (Remark(doubt.place, doubt.cause, format is not None) for doubt in document.doubts)
    if name not in _WITHOUT_BACKGROUND:
        items.attach_background(document, plan.items)
    if any(item.spans for item in plan.items):
        plan.list_items = _list_items(replace(document, remarks=[], doubts=[]))
    hold_dependents(plan)
    if document.is_sequential is None:
        plan.is_sequential |= bool(heading) and all(each.marker[:1].isdigit() for each in part.entries[:1])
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
    first = next(filter(str.strip, document.lines[document.start :]), PurePath(document.file).name)
    title = document.sections[1].title if len(document.sections) > 1 else first.strip()[:200]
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
    numbered = {document.place(entry.line) for entry in document.entries if entry.marker[:1].isdigit()}
    found = [
        item
        for item in plan.items
        if item.is_open and (item.place in numbered or _NUMBERED.match(item.title))
    ]
    has_order = any(item.after or item.follows for item in found)
    return found[0].place if len(found) > 1 and not has_order else None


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
