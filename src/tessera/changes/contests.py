"""Decide which of several competing attempts lands, inside the store.

The attempts at one request form a *contest*, and each is a *rival* of the others. The user picks one by
approving it, and can pick another until the merge worker has the pick stored, just before it moves the target
branch. `queue/parking/rivals.py` then refuses further approvals. A task's *serial* is its row number.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.changes import reading, records
from tessera.changes.change import Phase
from tessera.changes.models import Pick, PickAttempt
from tessera.changes.reading import Found
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.runtime import Runtime
from tessera.queue.lifecycle import leases
from tessera.queue.parking import rivals
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def pick_attempt(tx: Transaction, runtime: Runtime, caller: Caller, request: PickAttempt) -> Pick:
    """Find out which competing attempt the user has picked, and make that final if it is the leased one.

    The pick is the attempt that was approved last. Once it is final, approvals of the others are refused,
    unless it fails, is sent back or has to wait for a person.
    """
    task, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    found = reading.changes_of(tx, [task]).get(task.serial)
    if found is None or found.change.phase is not Phase.LANDING or not found.change.contest:
        raise InvalidState("the task is not a competing attempt that is being landed")
    own_id = found.change.change_id
    attempts = [found, *rivals_of(tx, found)]
    picked = rivals.picked_rival(tx, task) or _approved_last(tx, attempts) or own_id
    runtime.crash_point("pick_attempt.read")

    if picked == own_id:
        tx.save("save_code_change", records.change_row(task.task_id, found.change, picked_parks=task.parks))
    runtime.crash_point("pick_attempt.written")
    return Pick(picked)


def rivals_of(tx: Transaction, found: Found) -> list[Found]:
    """Return the rivals of a change. A task that it merely names, in another contest or queue, is none."""
    change = found.change
    named = tasks.tasks_by_id(tx, change.assignment.merge.attempts) if change.contest else {}
    return [
        other
        for _, other in sorted(reading.changes_of(tx, named.values(), any_queue=True).items())
        if (other.change.contest, other.task.queue) == (change.contest, found.task.queue)
        and other.task.serial != found.task.serial
    ]


def _approved_last(tx: Transaction, attempts: list[Found]) -> str | None:
    """Return the id of the attempt that has the newest approval, in any of its rounds."""
    change_ids = {serial: found.change.change_id for found in attempts for serial in found.serials}
    answers = tx.all("review_answers", serials=json_text(sorted(change_ids)))
    approvals = [row for row in answers if rivals.is_approval(row.answer)]
    newest = max(approvals, key=lambda row: (row.answered_at, row.question), default=None)
    return None if newest is None else change_ids[newest.serial]
