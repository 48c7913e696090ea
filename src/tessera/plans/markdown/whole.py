"""Any document as a single task."""

from __future__ import annotations

from pathlib import PurePath

from tessera.plans.markdown.document import Document
from tessera.plans.model import WHOLE, Item, Plan


def read(document: Document) -> Plan:
    """Return a plan with one item, which is named after the file's first heading or line."""
    text = "\n".join(document.lines).strip()
    first = next(filter(str.strip, document.lines[document.start :]), PurePath(document.file).name)
    title = document.sections[1].title if len(document.sections) > 1 else first.strip()[:200]
    item = Item(document.place(0), title, body=text, spans=[range(1, len(document.lines) + 1)])
    return Plan(WHOLE, [item] if text else [])
