"""A task's last expired lease, its *lapse*, which is stored as JSON in the task's row."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from tessera.queue.rows import TaskRow


class Lapse(msgspec.Struct, frozen=True):
    """A task's last expired lease.

    `crashes` counts the lapses since the task last made progress, and `uncounted` those of them that did not
    add to the task's `failures`.
    """

    crashes: int = 0
    uncounted: int = 0
    fencing_token: int = 0
    worker: str = ""
    key_id: str | None = None
    claim_key: str | None = None
    claimed_at: int = 0
    expires_at: int = 0
    hard_expires_at: int = 0


def read_lapse(column: str | None) -> Lapse:
    """Decode a task's `lapse` column."""
    return msgspec.json.decode(column or "{}", type=Lapse)


def with_lapse(task: TaskRow, lapse: Lapse, **changes: int | None) -> TaskRow:
    """Return `task` with `lapse`, after applying `changes` to the lapse."""
    return replace(task, lapse=msgspec.json.encode(replace(lapse, **changes)).decode())
