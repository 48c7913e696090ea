"""Remove expired data, either on request (`remove_expired`) or in the background, one page at a time."""

from __future__ import annotations

from typing import Final

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.retention import sweeps
from tessera.retention.models import Removed
from tessera.retention.other_removal import (
    remove_dead_end_inputs,
    remove_events,
    remove_items,
    remove_objects,
    remove_records,
)
from tessera.retention.task_removal import remove_outputs, remove_tasks, remove_transcripts
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction

REMOVED_PER_CALL_MAX: Final = 20_000  # items removed per call; the response says if more remain


def remove_expired(request: Nothing, log: object = None) -> Operation[Removed]:
    """Remove data that is past its retention period. Data without a retention period is never removed.

    The data is removed in a series of small transactions.
    """
    yield VerbStep(Guarded(_restart_sweeps), request)
    removed = 0
    while removed < REMOVED_PER_CALL_MAX:
        count = yield VerbStep(Guarded(_remove_requested_page), request)
        if count is None:
            return Removed(removed=removed, more=False)
        removed += count
    return Removed(removed=removed, more=True)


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


def _restart_sweeps(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Reset every scan for expired data, so that it starts again from the oldest data."""
    require_admin(caller)
    progress = tx.all("retention_progress")
    runtime.reach("remove_expired.read")

    if progress:
        tx.write("restart_retention")
    runtime.reach("remove_expired.written")


def _remove_requested_page(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> int | None:
    require_admin(caller)
    return _remove_page(tx, runtime)


def _remove_page(tx: Transaction, runtime: Runtime) -> int | None:
    """Remove one page of expired data. Return the number of items removed, or None if no scan is due."""
    sweep = sweeps.next_sweep(tx)
    if sweep is None:
        return None
    remove = {
        "tasks": remove_tasks,
        "outputs": remove_outputs,
        "transcripts": remove_transcripts,
        "events": remove_events,
        "items": remove_items,
        "records": remove_records,
        "objects": remove_objects,
        "dead_ends": remove_dead_end_inputs,
    }[sweep.what]
    return remove(tx, runtime, sweep)
