"""Choose the part of a stream that a rerun starts with."""

from __future__ import annotations

from tessera.core.canonical_json import json_text
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages
from tessera.storage.port import Transaction


def _reused_stream(tx: Transaction, task: TaskRow, before: int) -> dict[str, str]:
    """Return the parameters of `copy_stream` for the steps and children that ended before a step's number."""
    serials = json_text(lineages.history(tx, task))
    steps = tx.all("reused_steps", serials=serials, serial=task.serial, before=before)
    children = [row.value for row in tx.all("reused_children", serial=task.serial, before=before)]
    task_ids = {row.task_id for row in tx.all("streamed_steps", serials=json_text(children))}
    return {"serials": serials, "subjects": json_text([*(row.value for row in steps), *sorted(task_ids)])}
