"""Turn the rows of a sheet (a CSV file) into tasks that `tessera results --sheet` can find again.

A task's label holds a digest of its row, and the other columns stay in the file. So a worker never sees them,
and an answer cannot appear beside another row, however the file is sorted or edited.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterator
from itertools import zip_longest
from typing import Final

from tessera.cli.tasks.task_files import FileTask
from tessera.cli.tasks.task_tables import Table
from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_items
from tessera.library import Tessera

RESULT_COLUMNS: Final = ("answer", "error", "state", "task")
_FIELD: Final = re.compile(r'\{([^{}"\n]+)\}')  # not a JSON object
Rows = dict[str, tuple[str, str]]  # by row key: the id of the row's task, and its state or its retry's


def _digest(value: object) -> str:
    """Return 24 hex digits that identify a JSON value."""
    return hashlib.sha256(json_text(value).encode()).hexdigest()[:24]


def row_key(table: Table, cells: list[str], seen: Counter[str]) -> str:
    """Identify a row by its content. Identical rows are numbered, by counting them in `seen`."""
    content = _digest([pair for pair in zip_longest(table.names, cells) if pair[1]])
    seen[content] += 1
    return f"{content}.{seen[content]}"


def imports_of(store: Tessera, queue: str, words: str | None) -> list[Rows]:
    """Return the stored rows for each import's `--column`, or only for the one in `words`.

    The oldest task with a label is the row's own. Later ones are its retries and copies, or inherited it.
    """
    imports: dict[str, Rows] = {}
    for task in all_items(store.tasks, queue, limit=PAGE_MAX):
        source, _, key = (task.labels or {}).get(text_tasks.ROW_LABEL, "").partition(":")
        if key and task.parent_id is None and (words is None or source == _digest(words)):
            rows = imports.setdefault(source, {})
            task_id, _ = rows.setdefault(key, (task.task_id, task.state))
            if task.requeued_from and task.state != "cancelled":  # a cancelled retry replaces nothing
                rows[key] = (task_id, task.state)
    return list(imports.values())


def tasks(table: Table, words: str | None, stored: Rows) -> Iterator[FileTask]:
    """Yield a task for each row. `words` is a column's name or a template, or None for JSON tasks.

    A row whose key is in `stored` gets the id of that task, so adding it again changes nothing.
    """
    used = [words] if words in table.names else _FIELD.findall(words or "")
    if words is not None and {table.names.count(name) for name in used} != {1}:
        raise ValueError(
            "--column needs a column's name, or a template in which each {name} is one column. "
            f"The columns in row {table.header_row} are: {', '.join(map(repr, table.names))}. "
            "If that row is a title, add an empty row below it"
        )
    seen: Counter[str] = Counter()
    for number, cells in table.filled_rows():
        key = row_key(table, cells, seen)
        values = dict(zip_longest(table.names, cells, fillvalue=""))
        task = table.task(number, cells)
        if words is not None:
            if not any(values[name] for name in used):
                table.warn("words", f"rows that have no text for --column get no task, such as row {number}")
                continue
            task |= text_tasks.fields(_filled(words, values), task.get("labels"))
        task["labels"] = {**task.get("labels", {}), text_tasks.ROW_LABEL: f"{_digest(words or '')}:{key}"}
        yield FileTask(f"row {number}", {"task_id": stored[key][0], **task} if key in stored else task)


def _filled(words: str, values: dict[str, str]) -> str:
    return values[words] if words in values else _FIELD.sub(lambda field: values[field[1]], words)
