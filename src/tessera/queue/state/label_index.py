"""Maintain and search the two indexes that are derived from tasks' labels.

One finds tasks by label, state and *lane* (their queue, kind and effect class). The other has a list for each
*sender*, an agent that has enqueued tasks under its name: the tasks whose ending it has not read yet. A
task's *serial* is its row number.

Why: docs/decisions/applications.md#labels
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX
from tessera.core.task_addresses import SENDER
from tessera.core.text import label_text
from tessera.queue.limits.reservations import in_parts
from tessera.queue.rows import TaskRow
from tessera.queue.state.transitions import NewTask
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
    # The rarest label has the shortest page or, if all pages are full, the one that reaches furthest.
    serials = min(pages, key=len)
    if len(serials) == limit:
        serials = max(pages, key=lambda page: abs(page[-1] - start))
    rows: list[TaskRow] = tx.all("each_task_numbered", serials=json_text(serials))
    return sorted(rows, key=lambda row: row.serial, reverse=not oldest_first)


def list_for_senders(tx: Transaction, new: Sequence[NewTask]) -> None:
    """List inserted tasks for their senders. A successor replaces the requeued task on its list."""
    senders = {task.task_id: sender for task in new if (sender := label_text.value_of(task.labels, SENDER))}
    if not senders:
        return
    successors = [task.task_id for task in new if task.requeued_from and task.task_id in senders]
    for part in in_parts(successors):
        tx.save_any("replace_sent_tasks", [SimpleNamespace(task_ids=part)])
    add_to_sent_lists(tx, senders)


def add_to_sent_lists(tx: Transaction, senders: Mapping[str, str]) -> None:
    """Put tasks on a list, unless they are on one. `senders` is keyed by task id."""
    for part in in_parts(list(senders.items())):
        tx.save_any("add_sent_tasks", [SimpleNamespace(rows=part)])


def remove_from_sent_lists(tx: Transaction, serials: Sequence[int]) -> None:
    """Take tasks off the lists that they are on."""
    for part in in_parts(serials):
        tx.save_any("remove_sent_tasks", [SimpleNamespace(serials=part)])
