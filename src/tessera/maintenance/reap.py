"""The `reap` operation, which processes expired leases, due retries and other timed changes.

`reap` only finds the work. It raises `Overdue` with the functions that do it, which the engine runs before it
calls `reap` again. When nothing is left, `reap` records the time of the run.
"""

from __future__ import annotations

from functools import partial

from tessera.access.grants import Caller, require_admin
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.data.files import blobs
from tessera.data.recall import index
from tessera.queue.lifecycle import overdue
from tessera.queue.models import Reaped
from tessera.queue.schedules import schedules, slot_clock
from tessera.retention import removal
from tessera.storage.port import Overdue, Transaction


def reap(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> Reaped:
    """Process expired leases, due retries, due schedules and timed-out waits for input in every queue.

    Also delete abandoned uploads, complete the search index, and remove data past its retention
    period. The work is committed in a series of small transactions, so a crash does not undo the progress
    made.
    """
    require_admin(caller)
    # `tx.quiet` is true for a queue that has nothing due yet, or that this run is to skip.
    if queues := [row.value for row in tx.all("overdue_queues", now=tx.now) if not tx.quiet(row.value)]:
        raise Overdue(*(partial(overdue.process_queue, queue) for queue in queues))
    now = slot_clock.wall_clock(runtime)  # a slot is a time at which a schedule is due
    if due := tx.all("queues_with_slots", now=now, ahead=now + slot_clock.LATE_US):
        raise Overdue(*(partial(schedules.process_due_schedules, row.value) for row in due))
    if tx.one("upload_left_behind", now=tx.now) is not None:
        raise Overdue(blobs.sweep)
    if index.is_backfill_due(tx):
        raise Overdue(index.catch_up)
    if removal.is_due(tx):
        raise Overdue(removal.remove_next)
    runtime.crash_point("reap.read")

    tx.write("set_meta", name="reaper_last_run", value=tx.now)
    runtime.crash_point("reap.written")
    return Reaped(reaped=tx.overdue_processed)
