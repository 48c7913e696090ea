"""Remove expired data, either on request (`remove_expired`) or in the background, one page at a time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.features.access import grants
from tessera.features.access.grants import Caller
from tessera.features.retention import sweeps
from tessera.features.retention.models import Removed
from tessera.features.retention.other_removal import (
    remove_dead_end_inputs,
    remove_events,
    remove_items,
    remove_objects,
    remove_records,
)
from tessera.features.retention.sweeps import Sweep
from tessera.features.retention.task_removal import remove_outputs, remove_tasks, remove_transcripts
from tessera.storage.port import Overdue, Transaction

REMOVED_PER_CALL_MAX: Final = 20_000  # items removed per call; the response says if more remain
_REMOVALS: Final[dict[str, Callable[[Transaction, Runtime, Sweep], int]]] = {
    "tasks": remove_tasks, "outputs": remove_outputs, "events": remove_events, "items": remove_items,
    "records": remove_records, "objects": remove_objects, "transcripts": remove_transcripts,
    "dead_ends": remove_dead_end_inputs,
}  # fmt: skip


def remove_expired(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> Removed:
    """Remove data that is past its retention period. Data without a retention period is never removed.

    The data is removed in a series of small transactions.
    """
    grants.require_admin(caller)
    if not tx.overdue_processed:
        raise Overdue(_restart_sweeps)
    removed = tx.overdue_processed - 1
    if removed >= REMOVED_PER_CALL_MAX:
        return Removed(removed=removed, more=True)
    if sweeps.next_sweep(tx) is not None:
        raise Overdue(_remove_page)
    return Removed(removed=removed, more=False)


def remove_next(tx: Transaction, runtime: Runtime) -> int:
    """Remove one page of expired data. The background expiry job (the reaper) calls this function.

    The reaper expects the number of tasks that changed state. Removing data changes no task's state, so the
    return value is always 0.
    """
    _remove_page(tx, runtime)
    return 0


def is_due(tx: Transaction) -> bool:
    """Return True if a scan for expired data is due."""
    return sweeps.next_sweep(tx) is not None


def _restart_sweeps(tx: Transaction, runtime: Runtime) -> int:
    """Reset every scan for expired data, so that it starts again from the oldest data. Return 1."""
    progress = tx.all("retention_progress")
    runtime.reach("remove_expired.read")

    if progress:
        tx.write("restart_retention")
    runtime.reach("remove_expired.written")
    # The engine adds this to `tx.overdue_processed`. `remove_expired` resets the scans only while that is 0.
    return 1


def _remove_page(tx: Transaction, runtime: Runtime) -> int:
    """Remove one page of expired data and return the number of items removed."""
    sweep = sweeps.next_sweep(tx)
    return 0 if sweep is None else _REMOVALS[sweep.what](tx, runtime, sweep)
