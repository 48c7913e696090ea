"""Plans that list their tasks as XML `<task>` elements, as GSD's do."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans.formats.markdown import items, marks
from tessera.plans.formats.markdown.document import Document, Entry
from tessera.plans.model import Item, Plan

TASK_ELEMENTS: Final = "task-elements"
_ELEMENT_START: Final = re.compile(r"\s*+<task(?:\s[^<>]*+)?>")
_ATTRIBUTE: Final = re.compile(r'\s(\w++)="([^"]*+)"')
_ELEMENT_TITLE: Final = re.compile(r"<(?:name|title)>\s*+([^\n]+?)(?:</|\n)")
_TAG: Final = re.compile(r"<[^<>]*+>")
_CHECKPOINT: Final = "This is a checkpoint. Ask a person for what it describes, and wait for the answer."


def has_task_elements(document: Document) -> bool:
    """Return True if a line outside code blocks starts a `<task>` element."""
    return any(True for _ in _element_starts(document))


def read_task_elements(document: Document) -> Plan:
    """Return a plan with one item for each element, in order. Raise `InvalidRequest` if one is not closed."""
    starts = list(_element_starts(document))
    found: dict[Entry, Item] = {}
    for start, limit in zip(starts, [*starts[1:], len(document.lines)], strict=False):
        stop = next((at + 1 for at in range(start, limit) if "</task>" in document.lines[at]), None)
        if stop is None:
            raise InvalidRequest(f"{document.place(start)}: this <task> is never closed. Add </task>")
        body = textwrap.dedent("\n".join(document.lines[start:stop]))
        attributes = dict(_ATTRIBUTE.findall(body.partition(">")[0]))
        named = _ELEMENT_TITLE.search(body)
        title = named[1] if named else attributes.get("name") or attributes.get("title")
        title = (title or _TAG.sub("", body).strip().partition("\n")[0]).strip()
        item = Item(document.place(start), title, body=body, spans=[range(start + 1, stop + 1)])
        item.skipped = marks.of_status(attributes.get("status", "")) or marks.of_text(title)
        if attributes.get("type", "").startswith("checkpoint"):
            item.body += f"\n\n{_CHECKPOINT}"
        found[Entry(start, 0, "", title, document.sections[0])] = item
    return Plan(TASK_ELEMENTS, items.finish(document, found), is_sequential=True)


def _element_starts(document: Document) -> Iterator[int]:
    lines = (at for at, line in enumerate(document.lines) if _ELEMENT_START.match(line))
    return (at for at in lines if at not in document.code and at not in document.comments)
