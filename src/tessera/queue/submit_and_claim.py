"""The `submit_and_claim` operation, which submits results and leases the next tasks in one transaction.

A transaction normally does all its reads before its first write, so the new tasks are chosen before the
results are saved. If saving could change that choice, the results are saved first, and the claim runs as a
follow-up.

Why: docs/decisions/leases-and-claims.md#a-submit-can-carry-the-next-claim
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import Any

from msgspec import structs

from tessera.access.grants import Caller
from tessera.core.batch_outcomes import result_or_error, with_problems
from tessera.core.runtime import Runtime
from tessera.core.states import WAITING
from tessera.queue import claim, submit
from tessera.queue.limits import shared_usage
from tessera.queue.models import ClaimBatch, Empty, Leases, SubmitAndClaim, SubmittedAndClaimed
from tessera.storage.port import Overdue, Transaction

Claims = list[tuple[Caller, ClaimBatch]]


def submit_and_claim(
    tx: Transaction, runtime: Runtime, caller: Caller, request: SubmitAndClaim
) -> SubmittedAndClaimed:
    """Submit several results and claim up to `limit` new tasks, in one request and one commit.

    The results are saved even if the claim fails or finds nothing. The claim does not wait for tasks, and its
    errors are not reported. If the response has no leases, wait for its `retry_after_seconds`, and then call
    `claim_batch` to get tasks or see the error.

    Repeating the request returns the original receipts and the leases that are still live.
    """
    return submits_and_claims(tx, runtime, [(caller, request)])[0]


def submits_and_claims(
    tx: Transaction,
    runtime: Runtime,
    requests: Sequence[tuple[Caller, SubmitAndClaim]],
) -> list[SubmittedAndClaimed]:
    """Process `submit_and_claim` requests: save each worker's results, then lease it new tasks."""
    submits = submit.plan(
        tx, runtime, [(caller, entry) for caller, request in requests for entry in request.submits]
    )
    claims = [(caller, claim_of(request)) for caller, request in requests]
    queue_numbers = {planned.before.queue for planned in submits.ended}
    limited = [number for number in queue_numbers if tx.one("queue_numbered", queue=number).limited]
    frees_resources = any(planned.before.uses for planned in submits.ended)
    if limited or frees_resources or _changes_candidates(submits, claims) or _may_share(tx, claims):
        submits.write(tx, runtime)
        for number in limited:
            tx.ready(number)  # a waiting claim may get one of the freed slots
        claimed = _lease_afterwards(tx, runtime, requests, submits)
    else:  # all reads come first, which saves a round trip on a remote database
        claimed = _lease(tx, runtime, claims, submits)
    results = iter(with_problems(submits.outcomes))
    return [
        _response(list(islice(results, len(request.submits))), outcome)
        for (_, request), outcome in zip(requests, claimed, strict=True)
    ]


class BehindWaitingClaims(SubmitAndClaim, frozen=True):
    """A request to submit results and claim tasks, made while other workers are waiting for a task.

    Saving a result can unblock other tasks, and the waiting workers should get those first. If that could
    happen, this request only submits and does not claim.
    """


def claim_of(request: SubmitAndClaim) -> ClaimBatch:
    """Return the claim half of a `submit_and_claim` request, as a `ClaimBatch`."""
    return ClaimBatch(
        worker=request.worker,
        queue=request.queue,
        queues=request.queues,
        kinds=request.kinds,
        effect_classes=request.effect_classes,
        idempotency_key=request.idempotency_key,
        handover=request.handover,
        limit=request.limit,
        addresses=request.addresses,
        only_addressed=request.only_addressed,
        runner=request.runner,
        max_attempts=request.max_attempts,
    )


def without_claim(request: SubmitAndClaim) -> SubmitAndClaim:
    """Return a copy of `request` that submits its results but claims no new tasks.

    The copy keeps the idempotency key. So if `request` is a retry, the response still includes the leases
    that were granted the first time.
    """
    return structs.replace(request, limit=0)


def _may_share(tx: Transaction, claims: Claims) -> bool:
    """Return True if any of the claims may be subject to a cross-queue limit.

    If so, the caller must save the task results before it runs the claims. Such claims lock the limit, and
    an ended lease may have freed it.
    """
    names = {
        name
        for _, request in claims
        if request.limit
        for name in (request.queue, *(request.queues or ()))
        if name
    }
    return shared_usage.apply_to(tx, (tx.one("queue_named", name=name) for name in sorted(names)))


def _changes_candidates(submits: submit.SubmitGroup, claims: Claims) -> bool:
    """Return True if saving the results in `submits` could change which tasks `claims` receive.

    For example, a result can make a dependent task ready. A result also ends a lease, which matters if a
    claim is a retry, because a retry returns the original claim's live leases.
    """
    keys = {request.idempotency_key for _, request in claims} - {None}
    may_wake = any(
        waiter.wakes is not False or waiter.task.state != WAITING for waiter in submits.endings.waiters
    )
    return bool(may_wake or submits.endings.family) or any(
        planned.failure is not None or planned.before.claim_key in keys for planned in submits.ended
    )


def _lease_afterwards(
    tx: Transaction,
    runtime: Runtime,
    requests: Sequence[tuple[Caller, SubmitAndClaim]],
    written: submit.SubmitGroup,
) -> list[Any]:
    """Run the claim part of each `submit_and_claim` request, once the submit part is written.

    Return each claim's outcome. If the database cannot run the claims now, every outcome is None, and the
    workers must claim again. Cloudflare D1 can never run them, because its transactions cannot read after a
    write. PostgreSQL skips them if they would lock rows out of order.
    """
    claims = [
        (caller, claim_of(without_claim(request) if type(request) is BehindWaitingClaims else request))
        for caller, request in requests
    ]
    changed = [
        *(planned.before for planned in written.ended),
        *(waiter.task for waiter in written.endings.waiters),
    ]
    # Changing a task that uses resources locks their rows, which a claim must lock last.
    exclusive = bool(written.endings.family) or any(task.uses is not None for task in changed)
    claimed = tx.follow_up(partial(_lease, tx, runtime, claims), exclusive=exclusive)
    return claimed or [None] * len(claims)


def _lease(
    tx: Transaction,
    runtime: Runtime,
    claims: Claims,
    unwritten: submit.SubmitGroup | None = None,
) -> list[Any]:
    """Lease tasks for `claims`, and return the outcome of each claim.

    `unwritten` holds task results to save as well. They are saved after the tasks are chosen, because
    Tessera's storage layer does not allow reads after a transaction's first write.
    """
    wanted = [(caller, request) for caller, request in claims if request.limit]
    try:
        planned = claim.plan(tx, runtime, wanted) if wanted else None
    except Overdue:  # the submits must not wait for that work, because their leases could expire
        planned = None
    outcomes = iter(() if planned is None else planned.responses())
    claimed = [
        next(outcomes)
        if planned is not None and request.limit
        else result_or_error(claim.repeated, tx, caller, request)  # a retry still gets its earlier leases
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
