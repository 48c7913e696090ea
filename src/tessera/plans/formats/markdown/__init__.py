"""Read plans written in Markdown or plain text, and detect their format from the content."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans.formats.markdown import (
    backlog,
    bullets,
    checklist,
    kiro,
    lines,
    openspec,
    ralph,
    spec_kit,
    steps,
    tables,
    task_headings,
)
from tessera.plans.formats.markdown.backlog import read_directory
from tessera.plans.formats.markdown.document import Document
from tessera.plans.formats.markdown.outline import parse
from tessera.plans.model import Place, Plan
from tessera.plans.references import hold_dependents

__all__ = ["FORMATS", "read", "read_directory"]

# How to recognize and read each format, most specific first.
_READERS: Final[dict[str, tuple[Callable[[Document], bool], Callable[[Document], Plan]]]] = {
    module.NAME: (module.matches, module.read)
    for module in (
        *(backlog, spec_kit, kiro, steps, openspec, ralph, checklist),
        *(task_headings, tables, lines, bullets),
    )
}
FORMATS: Final = tuple(_READERS)
_NUMBERED: Final = re.compile(r"[*_]{0,2}(?:Step \d|\d+[.)])", re.I)


def read(text: str, file: str, format: str | None = None) -> Plan:
    """Parse the Markdown or plain-text plan in `text`.

    `format` is one of `FORMATS`, and is detected by default. Raise `InvalidRequest` if `text` has no list of
    tasks or cannot be parsed.
    """
    document = parse(text, file)
    name = format or next((name for name, (matches, _) in _READERS.items() if matches(document)), None)
    if name is None:
        raise InvalidRequest(
            f"{file}:1: this looks like a document, not a list of tasks. Write each task as '- [ ] text', "
            f"or pass --format {bullets.NAME} or --format {lines.NAME} to make every bullet or line a task."
        )
    plan = _READERS[name][1](document)
    if name != backlog.NAME:
        plan.remarks += document.remarks
    hold_dependents(plan)
    if document.is_sequential is None:
        plan.unordered_steps = _unordered_steps(document, plan)
    else:
        plan.is_sequential = document.is_sequential
    plan.remarks.sort(key=lambda remark: remark.place.line)
    return plan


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
    return found[0].place if len(found) > 1 and not any(item.after for item in found) else None
