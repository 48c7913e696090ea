"""Enqueue the clean-up tasks of durable tasks that are cancelled, or die of crashes.

Such a task ends immediately, so its `finally` blocks run in a separate task. That task gets a copy of
the recorded steps, followed by a step that tells the worker how the task has ended.

Why: docs/decisions/waits.md#clean-up-is-a-separate-task
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core import needs, task_addresses
from tessera.core.canonical_json import json_text, step_hash
from tessera.core.limits import SECOND_US, STEP_OVERHEAD_BYTES, TITLE_CHARS_MAX
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.states import DEAD, LEASED
from tessera.core.text import label_text
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, tasks
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

_DETAIL: Final = json_text({"type": "cancelled"})

Cleanup = tuple[TaskRow, NewTask]  # a task that is ending, and its clean-up task


def cleanup_id(task_id: str) -> str:
    """Return the id of the task that cleans up after the given one."""
    return CLEANUP_PREFIX + hashlib.sha256(task_id.encode()).hexdigest()[:32]


def plan_cleanups(tx: Transaction, serials: Collection[int]) -> dict[int, Cleanup]:
    """Build a clean-up task for each of the given tasks that needs one, keyed by that task's serial."""
    found = tx.all("needing_cleanup", serials=json_text(sorted(serials))) if serials else []
    if not found:
        return {}
    titles = {row.serial: row.title for row in found}
    rows = {cleanup_id(row.task_id): row for row in tasks.numbered(tx, titles).values()}
    taken = tasks.named(tx, rows) | removed_tasks.named(tx, set(rows))
    inputs = briefs.each_intact(tx, list(rows.values()))
    return {
        row.serial: (row, _new_task(tx, task_id, row, inputs[row.serial], titles[row.serial] or row.kind))
        for task_id, row in rows.items()
        if task_id not in taken and row.serial in inputs
    }


def cleanups_after_crashes(tx: Transaction, lapsed: Sequence[TaskRow]) -> list[Cleanup]:
    """Build the clean-up tasks for those that an expired lease makes dead. `lapsed` has their new rows."""
    dead = {row.serial: row for row in lapsed if row.state == DEAD}
    return [
        (dead[serial], replace(new, not_before=None)) for serial, (_, new) in plan_cleanups(tx, dead).items()
    ]


def write_cleanups(
    tx: Transaction, planned: Sequence[Cleanup], reasons: Mapping[int, str], key_id: str | None
) -> None:
    """Insert clean-up tasks with their steps. `reasons` has each cancelled task's reason, by serial."""
    if not planned:
        return
    data = {new.task_id: json_text({"cleanup_of": row.task_id}) for row, new in planned}
    tasks.add_all(tx, [new for _, new in planned], "enqueued", key_id, data)
    copies = SimpleNamespace(rows=json_text([(new.task_id, row.serial) for row, new in planned]))
    tx.save("inherit_steps", copies)
    tx.save_any("inherit_step_blobs", [copies])
    tx.save_all("insert_cancelled_step", [_last_step(row, new, reasons) for row, new in planned])


def _new_task(tx: Transaction, task_id: str, row: TaskRow, brief: briefs.Brief, title: str) -> NewTask:
    from tessera.queue.state import new_tasks  # deferred: claims and submits also load this module

    # A running worker learns of the cancellation from its next heartbeat.
    stopped_at = tx.now + tasks.queue_of(tx, row).heartbeat_seconds * SECOND_US
    labels = needs.without_mark(label_text.decode(row.labels))
    labels.pop(task_addresses.SENDER, None)  # the sender does not wait for a clean-up
    return replace(
        new_tasks.copy_of(tx, row, task_id, brief, f"Clean up: {title}"[:TITLE_CHARS_MAX]),
        not_before=stopped_at if row.state == LEASED else None,
        labels=label_text.encode(labels),
        budget=None,
    )


def _last_step(row: TaskRow, new: NewTask, reasons: Mapping[int, str]) -> SimpleNamespace:
    ending = (
        {"reason": row.last_error, "crashed": True} if row.state == DEAD else {"reason": reasons[row.serial]}
    )
    output = json_text({"task_id": row.task_id, **ending})
    documents = b"[]", _DETAIL.encode(), output.encode()
    return SimpleNamespace(
        task_id=new.task_id,
        size=sum(map(len, documents)) + STEP_OVERHEAD_BYTES,
        attempt=max(row.attempts, 1),
        sha256=step_hash("cancelled", *documents),
        detail=_DETAIL,
        output=output,
    )
