"""Advance a restored store's counters to a new starting point (an epoch), so that no number is reused.

After a backup is made, the original store keeps issuing fencing tokens, cursors, event numbers and result
numbers. The restored store does not know these numbers, but must not reuse them.

Every counter therefore jumps past the current Unix time in microseconds. That value grows by a million per
second, far faster than a store issues numbers. So the counters end up above every number issued before, even
if the same backup was already restored once.

See docs/decisions/backup-and-moving.md#a-restore-starts-a-new-epoch
"""

from __future__ import annotations

from msgspec.structs import replace

from tessera.access import ui_sessions
from tessera.core.canonical_json import json_text
from tessera.core.names import EVENT_NUMBER
from tessera.core.rows import Numbers
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED
from tessera.core.times.timestamps import rfc3339, rfc3339_or_none
from tessera.maintenance.models import Epoch
from tessera.maintenance.rows import RestoreSizes
from tessera.queue.jobs import cancelled_jobs
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction


def store_restored(tx: Transaction, runtime: Runtime, at_least: int, revoked: str) -> Epoch:
    """Invalidate a restored store's leases and fencing tokens, and record the restore as an event.

    Leases are released without counting a failure. Unused approvals for issuing API keys expire. Fencing
    tokens, feed cursors and event numbers skip ahead, so that no earlier value is reused.

    Args:
        tx: A transaction on the restored store.
        runtime: The clock and test hooks.
        at_least: The highest token or sequence number known to be used before the restore, or 0.
        revoked: A JSON array of the ids of API keys that must stay revoked after the restore.
    """
    numbers: Numbers = tx.one("numbers")
    sizes: RestoreSizes = tx.one("restore_sizes", revoked=revoked, now=tx.now)
    leased: list[TaskRow] = tx.all("leased_tasks")
    running = cancelled_jobs.running(tx, [task.serial for task in leased])
    epoch = 1 + max(tx.now, numbers.highest, at_least)
    runtime.reach("restore.read")

    event_data = {"epoch": epoch, "last_seq": numbers.last_seq, "leases_ended": len(leased)}
    tx.write(
        "append_event_numbered",
        seq=epoch,
        at=tx.now,
        type=EVENT_NUMBER["store_restored"],
        data=json_text(event_data),
    )
    tx.write("set_meta", name="epoch", value=epoch)
    _end_leases(tx, leased, epoch, running)
    if sizes.unfinished > len(leased):
        tx.write("raise_tokens", epoch=epoch)
    if sizes.feeds:
        tx.write("raise_feeds", epoch=epoch)
    if sizes.keys:
        tx.write("revoke_keys", revoked=revoked, now=tx.now)
    if sizes.approvals:
        tx.write("end_approvals", now=tx.now)
    ui_sessions.end_all(tx)  # their users may have signed out after the backup
    runtime.reach("restore.written")
    return Epoch(
        epoch=epoch,
        restored_at=rfc3339(tx.now),
        last_event_at=rfc3339_or_none(numbers.last_event_at),
        leases_ended=len(leased),
        tokens_raised=sizes.unfinished,
        keys_revoked=sizes.keys,
        approvals_ended=sizes.approvals,
    )


def _end_leases(tx: Transaction, leased: list[TaskRow], epoch: int, running: dict[int, int]) -> None:
    """Release every lease in a restored store, since its worker may have finished or gone long ago.

    Each task's fencing token becomes `epoch`, which is above all earlier tokens. The tasks' LLM calls are
    asked to stop. `running` counts those calls by task row number.
    """
    if not leased:
        return
    assert all(task.state == LEASED for task in leased)
    after = [replace(transitions.released(task, tx.now, 0), fencing_token=epoch) for task in leased]
    tasks.move_all(tx, leased, after, "released", [None] * len(leased), restored=True)
    cancelled_jobs.request_stop(tx, running, {task.serial: task for task in leased}, None)
