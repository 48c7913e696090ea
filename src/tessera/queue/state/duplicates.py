"""Lead from a duplicate to the task that runs in its place.

A call in an application's transaction gets its id before its uniqueness is decided. If the key is then taken,
that id belongs to a cancelled task whose reason names the survivor. Version 0.6 writes the same reason, so
its wording must not change.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction

_DUPLICATE_PREFIX: Final = "a duplicate of task "
_DUPLICATE_SUFFIX: Final = ", which has the same unique key"


def duplicate_reason(task_id: str) -> str:
    """Return the reason with which a duplicate of the task `task_id` is cancelled."""
    return f"{_DUPLICATE_PREFIX}{task_id}{_DUPLICATE_SUFFIX}"


def survivor_id(cancel_reason: str | None) -> str | None:
    """Return the id that a duplicate's reason names, or None for any other reason."""
    if (
        cancel_reason
        and cancel_reason.startswith(_DUPLICATE_PREFIX)
        and cancel_reason.endswith(_DUPLICATE_SUFFIX)
    ):
        return cancel_reason.removeprefix(_DUPLICATE_PREFIX).removesuffix(_DUPLICATE_SUFFIX)
    return None


def survivors(tx: Transaction, rows: Iterable[TaskRow]) -> dict[int, TaskRow]:
    """Return the stored survivor of each duplicate among `rows`, by the duplicate's serial."""
    wanted = [(row, task_id) for row in rows if (task_id := survivor_id(row.cancel_reason))]
    if not wanted:
        return {}
    task_ids = json_text(sorted({task_id for _, task_id in wanted}))
    stored = {task.task_id: task for task in tx.all("each_task_named", task_ids=task_ids)}
    return {
        row.serial: survivor
        for row, task_id in wanted
        if (survivor := stored.get(task_id)) and _may_replace(survivor, row)
    }


def _may_replace(survivor: TaskRow, task: TaskRow) -> bool:
    """Return False if no delivery can have written this link. Any caller can cancel with such a reason."""
    return survivor.kind == task.kind and not task.attempts and survivor_id(survivor.cancel_reason) is None
