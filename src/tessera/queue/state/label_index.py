"""Maintain and search the index of tasks by label, lane and state.

Why: docs/decisions/applications.md#labels
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX
from tessera.core.text import label_text
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


class _Entry(Struct, frozen=True, gc=False):
    task_id: str
    label: str
    state: int


def save(tx: Transaction, tasks: Iterable[Any], state: int | None = None) -> None:
    """Index tasks after writing them with a new state or lane. `state` overrides that of the given rows."""
    rows = [
        _Entry(task.task_id, label, task.state if state is None else state)
        for task in tasks
        if task.labels
        for label in label_text.pairs(task.labels)
    ]
    if rows:
        tx.save_all("index_label", rows)


def candidates(
    tx: Transaction,
    labels: Sequence[str],
    lanes: Mapping[str, object],
    last: int | None,
    limit: int,
    *,
    oldest_first: bool,
) -> list[TaskRow]:
    """Return the `limit` tasks after the serial `last` that have the label which is rarest from there on.

    The caller checks the other labels. `lanes` has the conditions on queues, states, kind and effect class.
    """
    statement, start = ("earliest_labelled", 0) if oldest_first else ("latest_labelled", INTEGER_MAX)
    pages = [
        [row.value for row in tx.all(statement, label=label, last=last or start, limit=limit, **lanes)]
        for label in labels
    ]
    serials = min(pages, key=len)
    if len(serials) == limit:
        serials = max(pages, key=lambda page: abs(page[-1] - start))
    rows: list[TaskRow] = tx.all("each_task_numbered", serials=json_text(serials))
    return sorted(rows, key=lambda row: row.serial, reverse=not oldest_first)
