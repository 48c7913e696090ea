"""Claim tasks through a shared log: the first agent to log a claim gets the task.

A claim has three steps: choose a task, append a message to the log, and record whether that message was the
first for the task. No database transaction stays open during the append, which can be slow. If the process
dies midway, `recover_claims` finishes the claim later.

See docs/decisions/lite-claims.md#a-claim-has-three-steps.
"""

from __future__ import annotations

from tessera.access.guard import Guarded
from tessera.claims.local_log import LOCAL
from tessera.claims.models import ClaimAnswer, ClaimNext, ClaimTask, Proof, Rejected
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.reserve_claim import ClaimRequest, Pending, Reserve, Reserved, Unchecked, reserve_claim
from tessera.claims.rules import winner
from tessera.claims.settle_claim import Settle, Settled, settle_claim
from tessera.core.errors import TesseraError, Unauthorized, Unavailable
from tessera.core.limits import CLAIM_POLL_SECONDS, CLAIM_POLLS_MAX, MISSED_RETRY_SECONDS
from tessera.storage.operations import Operation, PauseStep, VerbStep

_RESERVE = Guarded(reserve_claim)
_BUSY = Rejected("rate_limited", retryable=True, retry_after_seconds=MISSED_RETRY_SECONDS)
_MIRROR_BEHIND = Rejected(
    "rate_limited",
    retryable=True,
    retry_after_seconds=5,
    detail="The Hedera mirror node has not shown a claim that was sent. Retry with the same idempotency key. "
    "If this lasts, check that TESSERA_LITE_MIRROR is a working mirror of TESSERA_HEDERA_NETWORK.",
)


def claim_next(request: ClaimNext, log: OrderedLog = LOCAL) -> Operation[ClaimAnswer]:
    """Lease a workspace queue's next lite task to an agent, trying another task if a rival agent is faster.

    Only a few tasks are tried. A retry with the same idempotency key returns the same lease, unless the lease
    has ended.
    """
    return (yield from _claim(request, log))


def claim_task(request: ClaimTask, log: OrderedLog = LOCAL) -> Operation[ClaimAnswer]:
    """Try to claim a specific lite task, that is, a task in a workspace's queue.

    Return `Missed` if the task is taken or not available. Other tasks cannot be claimed by id: use `claim`.
    """
    return (yield from _claim(request, log))


def _claim(request: ClaimRequest, log: OrderedLog) -> Operation[ClaimAnswer]:
    tried: tuple[int, ...] = ()
    last: str | None = None
    checked: tuple[str, ...] = ()
    for _ in range(CLAIM_POLLS_MAX):
        reserved: Reserved | Unchecked | Pending | ClaimAnswer = yield VerbStep(
            _RESERVE, Reserve(request, tried, last, log.is_local, log.contests, checked)
        )
        if isinstance(reserved, Unchecked):
            if not (yield from log.is_current(reserved.topic_id, reserved.after)):
                return _MIRROR_BEHIND
            checked += (reserved.topic_id,)
            continue
        if isinstance(reserved, Pending):
            yield PauseStep(CLAIM_POLL_SECONDS)
            continue
        if not isinstance(reserved, Reserved):
            return reserved
        settled = yield from _contend(reserved, log)
        if settled is None:
            break
        if settled.answer is not None:
            return settled.answer
        if settled.why == "unauthorized":
            raise Unauthorized
        if settled.why == "inactive_agent":
            return Rejected("inactive_agent", retryable=False)
        tried = (*tried, reserved.claim.serial)
        last = reserved.claim.claim_id
    return _BUSY if log.is_local else _MIRROR_BEHIND


def _contend(reserved: Reserved, log: OrderedLog) -> Operation[Settled | None]:
    """Append an agent's claim to `log`, and grant the lease if no other agent claimed the task first.

    Return None if the new entry cannot be read back in time. The claim then stays unfinished until recovery
    runs.
    """
    claim = reserved.claim
    if reserved.accounts and (yield from log.payer()) not in reserved.accounts:
        yield VerbStep(settle_claim, Settle(claim.claim_id, None, None))
        raise Unavailable(
            "cannot claim the task, because the account that Tessera uses to log claims is not on the "
            "agent role's allowlist: add the account's id to the role's `accounts`",
            definite=True,
        )
    try:
        entered = yield from log.enter(claim.topic_id, claim.message.encode(), claim.after_sequence)
    except TesseraError as error:
        if error.definite:
            yield VerbStep(settle_claim, Settle(claim.claim_id, None, None))
        raise
    proof, rows = entered
    if rows is None:
        return None
    won = winner(rows, reserved.accounts or [_payer_of(proof)], reserved.task, claim.fencing_token)
    winner_id = None if won is None else won.claim.claim_id
    return (yield VerbStep(settle_claim, Settle(claim.claim_id, proof, winner_id)))


def _payer_of(proof: Proof) -> str:
    """Return the sender's account id from `proof.transaction_id`, which has the form `account@time`."""
    return proof.transaction_id.partition("@")[0]
