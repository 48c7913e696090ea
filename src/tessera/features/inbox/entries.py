"""Validate tasks, and build the inbox rows that an application inserts in its own transaction."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from tessera.core.runtime import Runtime
from tessera.features.access.grants import Caller
from tessera.features.queue.creating import enqueue
from tessera.features.queue.models import TaskBatch
from tessera.features.queue.state import tasks
from tessera.storage.port import Transaction


class Entries(Struct, frozen=True):
    """The id of every task in a batch, and the columns of a row for each one that is not a duplicate."""

    task_ids: list[str]
    rows: list[dict[str, Any]]
    queues: frozenset[str]


def entries(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskBatch) -> Entries:
    """Check a batch as `enqueue_batch` does, without writing.

    Unknown dependencies are checked after the commit, because the application's transaction may hold them.
    """
    known = tasks.named(tx, (task_id for spec in request.tasks for task_id in spec.depends_on))
    checked = [
        replace(spec, depends_on=[task_id for task_id in spec.depends_on if task_id in known])
        for spec in request.tasks
    ]
    planned = enqueue.plan(tx, runtime, caller, checked, is_batch=len(checked) > 1)
    new = {task.task_id for task in planned.tasks}
    rows = []
    for task_id, spec in zip(planned.task_ids, request.tasks, strict=True):
        if task_id in new:
            new.remove(task_id)
            # Version 0.6 may deliver the task, and rejects these fields even if they are null.
            stored = replace(spec, sender=spec.sender or UNSET, recipient=spec.recipient or UNSET)
            payload = msgspec.json.encode(stored).decode()
            rows.append(dict(task_id=task_id, payload=payload, key_id=caller.key_id, created_at=tx.now))
    return Entries(planned.task_ids, rows, frozenset(spec.queue for spec in request.tasks))
