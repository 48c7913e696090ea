"""Remove the dead ends (tombstones) of tasks, or only their copy of the task's input.

A transaction reads before it writes, so each removal is a pair of functions.
"""

from __future__ import annotations

from collections.abc import Sequence

from tessera.core.canonical_json import json_text
from tessera.core.names import TOMBSTONES
from tessera.data.recall import index, reflex_texts
from tessera.data.recall.rows import ReflexRow
from tessera.data.records import versions
from tessera.storage.port import Transaction


def find(tx: Transaction, task_ids: Sequence[str]) -> list[str]:
    """Return those of `task_ids` that have a dead end, for `remove`."""
    if not task_ids:
        return []
    heads = versions.latest_numbers(tx, [(TOMBSTONES, task_id) for task_id in task_ids])
    return [task_id for _, task_id in heads]


def remove(tx: Transaction, found: Sequence[str]) -> None:
    """Delete the dead ends that `find` returned, with their index entries."""
    if found:
        versions.remove(tx, TOMBSTONES, found)


def find_inputs(tx: Transaction, task_ids: Sequence[str]) -> list[ReflexRow]:
    """Return the tasks' dead ends that still hold a copy of the input, for `remove_inputs`."""
    if not task_ids:
        return []
    rows: list[ReflexRow] = tx.all("reflex_texts", store=TOMBSTONES, keys=json_text(task_ids))
    return [row for row in rows if reflex_texts.without_input(row.text) != row.text]


def remove_inputs(tx: Transaction, found: Sequence[ReflexRow]) -> None:
    """Index the dead ends that `find_inputs` returned by their kind and error only."""
    for row in found:
        index.index_reflex(tx, TOMBSTONES, row.key, index.DEAD_END, reflex_texts.without_input(row.text))
