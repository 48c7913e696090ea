"""Keep a task that has a recipient away from the claims of all other workers.

Such a task uses a hidden resource that names its recipient, which takes it out of the indexes of ordinary
tasks. It joins no task group either, so it is found only through the index `tasks_ready_for`.

The resource's usage row is stored as locked, which claims ignore.

Why: docs/decisions/limits.md#a-recipient-is-a-hidden-resource
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.queue.limits.resources import USED_INSIDE
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction

RECIPIENT_PREFIX: Final = " *"  # a user's resource cannot contain `*`
RECIPIENT_ENTRY_PREFIX: Final = (
    USED_INSIDE + RECIPIENT_PREFIX
)  # sorts after every other entry of a `uses` column


def is_addressed(uses: str | None) -> bool:
    """Return True if a task or a task group with this `uses` column has a recipient."""
    return uses is not None and RECIPIENT_ENTRY_PREFIX in uses


def has_only_recipient(uses: str) -> bool:
    """Return True if a `uses` column names a recipient and no other resource."""
    return uses.startswith('["' + RECIPIENT_ENTRY_PREFIX)


def recipient_key(recipient: str) -> str:
    """Return the end of the `uses` column of a recipient's tasks, by which they are indexed."""
    return json_text([RECIPIENT_ENTRY_PREFIX + recipient]).removeprefix("[")


def ready_for_recipients(
    tx: Transaction, queue: int, lanes: str, addresses: Sequence[str], limit: int
) -> list[TaskRow]:
    """Return the first `limit` ready tasks for each address, in `lanes` (a JSON array)."""
    found: list[TaskRow] = []
    for address in addresses:
        found += tx.all("next_ready_for", queue=queue, key=recipient_key(address), lanes=lanes, limit=limit)
    return found


def ready_counts_by_recipient(tx: Transaction, queue: QueueRow) -> dict[str, int]:
    """Count a queue's ready tasks by recipient, except delayed ones."""
    return {_recipient(row.key): row.tasks for row in tx.all("ready_by_recipient", queue=queue.queue)}


def _recipient(key: str) -> str:
    return msgspec.json.decode(key.removesuffix("]"), type=str).removeprefix(RECIPIENT_ENTRY_PREFIX)
