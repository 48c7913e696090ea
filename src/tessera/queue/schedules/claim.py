"""The `claim`, `claim_batch` and `submit_and_claim` operations, which lease tasks to workers.

If a schedule is due, a claim first enqueues the scheduled task. So schedules work even without a running
service. `queue/claiming/claim.py` does the leasing.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from tessera.access.grants import Caller
from tessera.core.errors import TesseraError
from tessera.core.operations.batch_outcomes import only
from tessera.core.runtime import Runtime
from tessera.queue.claiming.claim import ScheduleHooks, lease_tasks, preview
from tessera.queue.claiming.submit_and_claim import submit_and_lease
from tessera.queue.models import (
    Claim,
    ClaimableTasks,
    ClaimBatch,
    Empty,
    Lease,
    Leases,
    ListClaimable,
    SubmitAndClaim,
    SubmittedAndClaimed,
)
from tessera.queue.schedules.rows import SlotClock
from tessera.queue.schedules.slot_clock import is_due, wall_clock
from tessera.storage.port import Overdue, Transaction


def claim(tx: Transaction, runtime: Runtime, caller: Caller, request: Claim) -> Lease | Empty:
    """Lease the next ready task.

    Tasks are ordered by highest priority, then oldest, then smallest id. If no task is ready, the response
    says when to retry. Repeating a request with the same idempotency key returns the same lease while it is
    live.
    """
    return only(lease_tasks(tx, runtime, [(caller, request)], _HOOKS))


def claim_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: ClaimBatch) -> Leases | Empty:
    """Lease up to `limit` tasks in one request.

    Repeating a request with the same idempotency key returns the original leases that are still live.
    """
    return only(lease_tasks(tx, runtime, [(caller, request)], _HOOKS))


def claimable(tx: Transaction, runtime: Runtime, caller: Caller, request: ListClaimable) -> ClaimableTasks:
    """List the tasks that a claim with the same API key could lease now, without leasing them.

    Like a claim, this first processes expired leases, due retries and schedules, and it counts as a waiting
    worker for locks and shared limits. For a workspace's queue, agents' roles are not considered.
    """
    return preview(tx, runtime, caller, request, _HOOKS)


def claims(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Claim]]
) -> list[Lease | Leases | Empty | TesseraError]:
    """Process the claims of several callers in one transaction."""
    return lease_tasks(tx, runtime, requests, _HOOKS)


def submit_and_claim(
    tx: Transaction, runtime: Runtime, caller: Caller, request: SubmitAndClaim
) -> SubmittedAndClaimed:
    """Submit several results and claim up to `limit` new tasks, in one request and one commit.

    The results are saved even if the claim fails or finds nothing. The claim does not wait for tasks, and its
    errors are not reported. If the response has no leases, wait for its `retry_after_seconds`, and then call
    `claim_batch` to get tasks or see the error.

    Repeating the request returns the original receipts and the leases that are still live.
    """
    return submit_and_lease(tx, runtime, [(caller, request)], _HOOKS)[0]


def submits_and_claims(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, SubmitAndClaim]]
) -> list[SubmittedAndClaimed]:
    """Process the `submit_and_claim` requests of several callers in one transaction."""
    return submit_and_lease(tx, runtime, requests, _HOOKS)


def _require_current(tx: Transaction, runtime: Runtime, queue: int) -> None:
    """Raise `Overdue` if one of the queue's schedules is due.

    The storage engine then enqueues the scheduled tasks and reruns the worker's claim, which can now find
    them.
    """
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    if (clock.next_at is not None or clock.settled_at is not None) and is_due(clock, wall_clock(runtime)):
        raise Overdue(partial(_run_due_schedules, queue))


def _next_due(tx: Transaction, runtime: Runtime, queue: int) -> int | None:
    """Return the next time at which one of the queue's schedules is due.

    Schedules use the wall clock, which can be set back. The result is converted to the transaction's clock
    (`tx.now`), which never goes back.
    """
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    return None if clock.next_at is None else tx.now + clock.next_at - runtime.now_us()


def _run_due_schedules(queue: int, tx: Transaction, runtime: Runtime) -> int:
    from tessera.queue.schedules.due_slots import (
        settle_schedules,  # loads cronsim and zoneinfo, which are slow
    )

    return settle_schedules(queue, tx, runtime)


_HOOKS: Final = ScheduleHooks(_require_current, _next_due)
