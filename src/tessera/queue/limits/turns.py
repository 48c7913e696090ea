"""Let tenants take turns in a queue that has the setting `turns_by`.

Claims serve task groups in turn, and a task's resources decide its group. So each task in such a queue gets a
resource that stands for its tenant. Its mark is `INSIDE`, which no limit, pause, view or export includes.

Why: docs/decisions/limits.md#tenants-take-turns
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.task_addresses import RECIPIENT
from tessera.core.text import label_text
from tessera.queue import queue_settings
from tessera.queue.limits import recipients
from tessera.queue.limits.resources import INSIDE
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction

_TENANT_ENTRY_PREFIX: Final = f"{INSIDE} "  # no name of a user's resource starts with a space


def uses_in_queue(tx: Transaction, queue: QueueRow, uses: str | None, labels: str | None) -> str | None:
    """Return the `uses` column of a task that enters `queue`, with the tenant and recipient in its labels.

    Tasks without the queue's label count as one tenant. A workspace's tasks have no labels, so no turns.
    """
    if not (queue.limited or uses or (labels and RECIPIENT in labels)):
        return None
    key = queue_settings.get(tx, queue, "turns_by") if queue.limited and not queue.workspace_id else None
    recipient = label_text.value_of(labels, RECIPIENT) if labels else None
    entries = [
        entry
        for entry in _entries(uses)
        if not entry.startswith((_TENANT_ENTRY_PREFIX, recipients.RECIPIENT_ENTRY_PREFIX))
    ]
    if recipient is not None:
        entries.append(recipients.RECIPIENT_ENTRY_PREFIX + recipient)
    if key is not None:
        value = label_text.decode(labels).get(key, "")
        entries.append(_TENANT_ENTRY_PREFIX + _digest(f"{key}={value}"))
    return json_text(sorted(entries)) if entries else None


def tenant_of(task: TaskRow, step_uses: Sequence[str]) -> str:
    """Return the tenant whose turn a step takes in the line for a limit."""
    for entry in _entries(task.uses):
        if entry.startswith(_TENANT_ENTRY_PREFIX):
            return entry.removeprefix(_TENANT_ENTRY_PREFIX)
    return _digest(f"{task.queue} {task.uses} {sorted(step_uses)}{task.labels or ''}")


def _entries(uses: str | None) -> list[str]:
    return msgspec.json.decode(uses or "[]", type=list[str])


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]
