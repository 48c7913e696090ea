"""Submit results and lease the next tasks in one transaction.

The `submit_and_claim` operation is in `schedules/claim.py`, which adds schedules to this logic.

Why: docs/decisions/leases-and-claims.md#a-submit-can-carry-the-next-claim
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any

from tessera.access.grants import Caller
from tessera.core.batch_outcomes import result_or_error, with_problems
from tessera.core.runtime import Runtime
from tessera.queue import claim, similar_claims, submit, tasks
from tessera.queue.claim import ScheduleHooks
from tessera.queue.models import ClaimBatch, Empty, Leases, SubmitAndClaim, SubmittedAndClaimed
from tessera.queue.submit import SubmitGroup
from tessera.storage.port import Overdue, Transaction

Claims = list[tuple[Caller, ClaimBatch]]


def submit_and_lease(
    tx: Transaction,
    runtime: Runtime,
    requests: Sequence[tuple[Caller, SubmitAndClaim]],
    schedules: ScheduleHooks,
) -> list[SubmittedAndClaimed]:
    """Process the submits of all requests, and then their claims.

    The service and the D1 engine may reduce a request's `limit` to 0. Its claim then leases no new task.
    """
    submits = submit.plan(
        tx, runtime, [(caller, entry) for caller, request in requests for entry in request.submits]
    )
    claims = [(caller, similar_claims.claim_of(request)) for caller, request in requests]
    if _affects(tx, submits, claims):
        submits.write(tx, runtime)
        claimed: list[Any] = [None] * len(claims)
    else:
        claimed = _lease(tx, runtime, claims, schedules, submits)
    results = iter(with_problems(submits.outcomes))
    return [
        _response(list(islice(results, len(request.submits))), outcome)
        for (_, request), outcome in zip(requests, claimed, strict=True)
    ]


def _affects(tx: Transaction, submits: SubmitGroup, claims: Claims) -> bool:
    """Return True if writing the submits may change what the claims receive."""
    keys = {request.idempotency_key for _, request in claims} - {None}
    return bool(submits.waiters) or any(
        planned.failure is not None  # the task may be ready again at once
        or planned.before.claim_key in keys
        or tasks.queue_of(tx, planned.before).limited
        for planned in submits.ended
    )


def _lease(
    tx: Transaction,
    runtime: Runtime,
    claims: Claims,
    schedules: ScheduleHooks,
    unwritten: SubmitGroup | None = None,
) -> list[Any]:
    """Decide the claims, write the `unwritten` submits and the new leases, and return each claim's outcome."""
    wanted = [(caller, request) for caller, request in claims if request.limit]
    try:
        planned = claim.plan(tx, runtime, wanted, schedules) if wanted else None
    except Overdue:  # the submits must not wait for that work, because their leases could expire
        planned = None
    outcomes = iter(() if planned is None else planned.responses())
    claimed = [
        next(outcomes)
        if planned is not None and request.limit
        else result_or_error(claim.repeated, tx, caller, request)
        for caller, request in claims
    ]
    if unwritten is not None:
        unwritten.write(tx, runtime)
    if planned is not None:
        planned.write(tx, runtime)
    return claimed


def _response(results: list[Any], claimed: object) -> SubmittedAndClaimed:
    return SubmittedAndClaimed(
        results=results,
        leases=claimed.leases if isinstance(claimed, Leases) else [],
        retry_after_seconds=claimed.retry_after_seconds if isinstance(claimed, Empty) else 0,
    )
