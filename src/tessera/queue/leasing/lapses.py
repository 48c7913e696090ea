"""What an expired lease (a lapse) costs its task, and what the task remembers about it.

`overdue.py` finds expired leases, and writes what this module plans.

A lapse is normally a failure. In a queue with `max_crashes`, missed heartbeats count as a *crash* instead.

Why: docs/decisions/leases-and-claims.md#crashes-are-counted-apart-from-errors
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from tessera.core.limits import RECLAIM_SECONDS_MAX, SECOND_US
from tessera.core.names import LAPSED
from tessera.core.runtime import Runtime
from tessera.queue.finishing import failures
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction


class Lapse(msgspec.Struct, frozen=True):
    """A task's last expired lease. `crashes` counts the lapses since the task last made progress."""

    crashes: int = 0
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


def is_last_chance(queue: QueueRow, lapse: Lapse, failed: int) -> bool:
    """Return True if one more crash would dead-letter a task that has `failed` failures."""
    return lapse.crashes + 1 >= queue.max_crashes if queue.max_crashes else failed + 1 >= queue.max_attempts


def _with_grace_period(tx: Transaction, task: TaskRow) -> TaskRow | None:
    """Return `task` with its expired lease briefly extended, if `reclaim` could not undo the crash.

    That is so if the task would die, or if another task could take its lock or its place under a limit.
    """
    queue = tasks.queue_of(tx, task)
    last = read_lapse(task.lapse)
    until = tx.now + _hold_seconds(queue, task, last) * SECOND_US
    if not queue.max_crashes or not tx.now < until < (task.hard_expires_at or 0):
        return None
    after = with_lapse(replace(transitions.revised(task), expires_at=until), last, expires_at=until)
    return after if queue.limited or is_last_chance(queue, last, task.failures) else None


def _plan_lapse(tx: Transaction, runtime: Runtime, task: TaskRow) -> failures.Failure:
    """Plan the retry or the death of a task whose lease has expired."""
    queue = tasks.queue_of(tx, task)
    last = read_lapse(task.lapse)
    task = with_lapse(task, msgspec.convert(task, Lapse, from_attributes=True), crashes=last.crashes + 1)
    if not queue.max_crashes or task.expires_at == task.hard_expires_at:
        return failures.plan(tx, runtime, task, LAPSED)
    if is_last_chance(queue, last, task.failures):
        error = f"{task.kind} keeps crashing its worker (segfault, exit or out of memory)"
        return failures.plan(tx, runtime, task, error, retry=False)
    after = transitions.released(task, tx.now, _hold_seconds(queue, task, last))
    return failures.Failure(task, replace(after, last_error=LAPSED), None)


def _hold_seconds(queue: QueueRow, task: TaskRow, last: Lapse) -> int:
    """Return how long to keep a task for its worker: not at all if the lease was already extended for it."""
    return (
        0 if last.expires_at == task.expires_at else min(RECLAIM_SECONDS_MAX, 2 * queue.backoff_base_seconds)
    )
