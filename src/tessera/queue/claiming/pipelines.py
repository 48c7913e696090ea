"""Keep commands and agents from Python tasks that have a history, which only their app can continue.

Why: docs/decisions/leases-and-claims.md#a-program-never-continues-a-python-task
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.queue.limits.startable_tasks import Filters
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction


def _without_python_tasks(
    tx: Transaction, queue: QueueRow, filters: Filters, found: Sequence[TaskRow]
) -> Filters | None:
    """Return `filters` without the kinds of the Python tasks in `found`, or None if there are none."""
    rows = tx.all("with_python_history", serials=json_text([task.serial for task in found])) if found else []
    if not rows:
        return None
    serials = {row.value for row in rows}
    functions = {task.kind for task in found if task.serial in serials}
    if filters.kinds is None:
        kinds = {lane.kind for lane in tx.all("lanes_of_queue", queue=queue.queue)}
    else:
        kinds = msgspec.json.decode(filters.kinds, type=set[str])
    return replace(filters, kinds=json_text(sorted(kinds - functions)))
