"""Keep `submit_and_claim` requests within the service's limit on concurrent claims.

Such a request submits results and then claims more tasks (a chained claim). The submits always run. The claim
runs only if the limit has room immediately. Otherwise the claim is skipped, and the client sends an ordinary
claim, which waits its turn.

Why: docs/decisions/service.md#chained-claims-never-overtake
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct, structs

from tessera.access.grants import Caller
from tessera.queue.models import SubmitAndClaim, SubmittedAndClaimed
from tessera.queue.submit_and_claim import BehindWaitingClaims, without_claim
from tessera.server.admission import AdmissionQueue, Permit

# Further requests run a few at a time, so that they cannot stall the event loop.
CONCURRENT_SUBMITS_MAX: Final = 256


class Chained(Struct, frozen=True):
    """A `submit_and_claim` request that is ready to run.

    `permit` is its slot under the service's limit on concurrent claims. If no slot was free, `permit` is None
    and the request only submits results, without claiming new tasks.
    """

    params: SubmitAndClaim
    permit: Permit | None


class ChainedClaims:
    """Lets a `submit_and_claim` request claim new tasks only while the service has spare capacity."""

    def __init__(self, admission: AdmissionQueue, has_waiters: Callable[[str], bool]) -> None:
        """Create the gate that decides whether a `submit_and_claim` request may claim tasks.

        `admission` limits how many claims run concurrently. `has_waiters(name)` returns True if another claim
        is already long polling on that queue. The waiting claim then has priority.
        """
        self._admission = admission
        self._has_waiters = has_waiters
        self._submits = 0  # in the requests that are running

    @property
    def is_busy(self) -> bool:
        """True if so many results are being submitted that more could stall the event loop."""
        return self._submits >= CONCURRENT_SUBMITS_MAX

    def begin(self, caller: Caller, params: SubmitAndClaim, *, disconnected: bool) -> Chained:
        """Decide whether a `submit_and_claim` request may claim new tasks, or only submit.

        The claim is dropped if the client has disconnected, the service is at capacity, or the API key is
        over its rate limit.

        Run the request with the returned object's `params`, and then pass that object to `end`.
        """
        self._submits += len(params.submits)
        permit = None if disconnected else self._admission.try_acquire(caller.key_id, params.limit)
        if permit is None:
            return Chained(without_claim(params), None)
        if any(self._has_waiters(name) for name in params.queues or [params.queue or ""]):
            params = BehindWaitingClaims(**structs.asdict(params))
        return Chained(params, permit)

    def end(self, chained: Chained, outcome: Any) -> None:
        """Finish a `submit_and_claim` request, freeing its slot under the limit on concurrent claims.

        `outcome` is the request's result. If the request failed, pass its error or None.
        """
        self._submits -= len(chained.params.submits)
        if chained.permit is not None:
            leased = isinstance(outcome, SubmittedAndClaimed) and bool(outcome.leases)
            self._admission.release(chained.permit, leased=leased)
