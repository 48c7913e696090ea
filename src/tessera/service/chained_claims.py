"""Admission of the claim in a `submit_and_claim` request.

The submits never wait for admission and are never rejected because of it. The claim is served only if it
would have been admitted at once. Otherwise the client sends an ordinary claim, which waits its turn.

Why: docs/decisions/service.md#chained-claims-never-overtake
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct, structs

from tessera.access.grants import Caller
from tessera.queue.models import SubmitAndClaim, SubmittedAndClaimed
from tessera.queue.submit_and_claim import BehindWaitingClaims, without_claim
from tessera.service.admission import AdmissionQueue, Permit

# Further requests leave the fast path and run a few at a time, so that they cannot stall the event loop.
FAST_SUBMITS_MAX: Final = 256


class Chained(Struct, frozen=True):
    """A request as the engine must run it. `permit` is None if its claim was not admitted."""

    params: SubmitAndClaim
    permit: Permit | None


class ChainedClaims:
    """Decides which `submit_and_claim` requests may lease tasks."""

    def __init__(self, admission: AdmissionQueue, has_waiters: Callable[[str], bool]) -> None:
        """Use `has_waiters` to find out whether a claim is long polling on the named queue."""
        self._admission = admission
        self._has_waiters = has_waiters
        self._submits = 0  # in the requests that are running

    @property
    def is_busy(self) -> bool:
        """True if further requests must not take the fast path."""
        return self._submits >= FAST_SUBMITS_MAX

    def begin(self, caller: Caller, params: SubmitAndClaim, *, disconnected: bool) -> Chained:
        """Decide whether the request's claim may run. Pass the result to `end` afterwards."""
        self._submits += len(params.submits)
        permit = None if disconnected else self._admission.try_acquire(caller.key_id, params.limit)
        if permit is None:
            return Chained(without_claim(params), None)
        if any(self._has_waiters(name) for name in params.queues or [params.queue or ""]):
            params = BehindWaitingClaims(*structs.astuple(params))
        return Chained(params, permit)

    def end(self, chained: Chained, outcome: Any) -> None:
        """Release the request's permit. `outcome` is its result, its error, or None."""
        self._submits -= len(chained.params.submits)
        if chained.permit is not None:
            leased = isinstance(outcome, SubmittedAndClaimed) and bool(outcome.leases)
            self._admission.release(chained.permit, leased=leased)
