"""Plans that list their tasks as `todos` in the front matter, as Cursor's do."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans import settings
from tessera.plans.formats.markdown import front_matter, marks
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Item, Plan

TODOS: Final = "todos"
_TODO_START: Final = re.compile(r" *+- ")
_TODO_CONTENT: Final = re.compile(r"( *+content: ++)([^\"'|>].*: .*)")  # invalid without quotes, but common


def has_todos(document: Document) -> bool:
    """Return True if the front matter has at least one todo."""
    return any(True for _ in _todo_spans(document))


def read_todos(document: Document) -> Plan:
    """Return a plan with one item for each todo, in order. Raise `InvalidRequest` for invalid YAML."""
    plan = Plan(TODOS, is_sequential=True)
    for span in _todo_spans(document):
        lines = [document.lines[at] for at in span]
        lines[0] = lines[0].replace("-", " ", 1)
        lines = [_TODO_CONTENT.sub(lambda found: found[1] + _quoted(found[2]), line, 1) for line in lines]
        fields = front_matter.fields(["---", *lines, "---"], document.file, span.start - 1)
        key, content, status = (front_matter.text(fields, name) for name in ("id", "content", "status"))
        if not content.strip():
            raise InvalidRequest(f"{document.place(span.start)}: this todo has no content. Add or remove it")
        title, _, body = content.strip().partition("\n")
        item = Item(document.place(span.start), title, key or None, body, skipped=marks.of_status(status))
        item.after += front_matter.texts(fields, "dependencies")
        document.remarks += settings.take(item)
        plan.items.append(item)
    return plan


def _todo_spans(document: Document) -> Iterator[range]:
    """Yield the lines of each todo. They are parsed separately, because other fields are often invalid."""
    lines = document.lines[: max(0, document.start - 1)]
    first = next((at + 1 for at, line in enumerate(lines) if line.rstrip() == "todos:"), len(lines))
    stop = next((at for at in range(first, len(lines)) if lines[at][:1].isalpha()), len(lines))
    marker = next(filter(None, map(_TODO_START.match, lines[first:stop])), None)
    starts = [at for at in range(first, stop) if marker and lines[at].startswith(marker[0])]
    return map(range, starts, [*starts[1:], stop])


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
