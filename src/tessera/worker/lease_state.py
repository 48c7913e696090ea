"""A worker's view of one lease, as a pure state machine.

A transition maps a state to the next one, and a decision only reads it. `held_lease` supplies the times,
which are on the worker's monotonic clock, and sends the requests.

A lease is the right to work on a task. Heartbeats extend it up to `hard_expires_at`. A *renewal* then
replaces it with a lease that has the next *fencing token*, the number that every write presents. A lease that
has expired has *lapsed*, and can sometimes be reclaimed.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from math import inf
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.limits import RECLAIM_SECONDS_MAX, SECOND_US
from tessera.core.timestamps import instant_us
from tessera.queue.models import Lease

HEARTBEAT_SECONDS_MIN: Final = 0.2
PROGRESS_SECONDS: Final = 1.0  # minimum interval between heartbeats that carry progress
TRIES_MIN: Final = 5
EARLY_RENEWAL_HEARTBEATS: Final = 5
EXCUSES_MAX: Final = 3  # renewals without progress, for a task that others' blocking calls have delayed
DELIVERY_US_MAX: Final = 900 * SECOND_US  # for how long work on its way to the store justifies renewals


class Policy(Struct, frozen=True, kw_only=True):
    """How a kind of work uses its lease.

    Attributes:
        outlives_lease: The work continues after a lapse, which is not a failure.
        stops_itself: The handler stops its work after a lapse, so it is neither timed out nor abandoned.
        keeps_result: The result is kept through an outage of any length, not only until the lease expires.
        renewal_heartbeats: How many heartbeats before its maximum duration progress renews the lease.
    """

    outlives_lease: bool = False
    stops_itself: bool = False
    keeps_result: bool = True
    renewal_heartbeats: int = 1


HANDLER: Final = Policy()
# It renews early, because a lease that an outage takes to its maximum duration is lost for good.
DURABLE: Final = Policy(outlives_lease=True, renewal_heartbeats=EARLY_RENEWAL_HEARTBEATS)
# `tessera work` reports a lost result in its exit code.
PROGRAM: Final = Policy(stops_itself=True, keeps_result=False)


class Phase(Enum):
    """What the worker is doing with a lease."""

    WORKING = "the handler has no outcome yet"
    SUBMITTING = "a result, child tasks or a question are on their way to the store"
    RELEASING = "the task is going back to its queue, so no work is at risk"


class Renewal(Enum):
    """Whether a heartbeat should ask for a new lease."""

    NO = "no"
    YES = "yes"
    IF_ACTIVE = "only if the work has shown activity outside this process"


class State(Struct, frozen=True, gc=False):
    """Everything that a worker knows about a lease.

    Attributes:
        lease: The lease as the handler sees it. A heartbeat changes it only along with the fencing token.
        expires_at: The latest expiry that the store has confirmed.
        deadline_us: An early estimate of that expiry on the worker's clock.
        granted_us: When the worker received the current fencing token.
        is_patient: Requests are retried for as long as an outage lasts, and a lapsed lease is reclaimed.
        survives_pauses: The handler's own requests also reclaim a lapsed lease.
        is_rejected: The store has rejected the lease for good.
        has_failed: The outcome that is on its way to the store is a failure.
        deliveries_us: For each result or step that is on its way to the store, when it was first sent.
        made_progress: The handler has reported progress under the current fencing token.
        unsent_progress: The fields for the next heartbeat.
        has_new_progress: Progress was reported after the last heartbeat was sent.
        outside_progress_at: The time of the last report by another process that justified a renewal.
        renewing_token: The fencing token for which a renewal was requested.
    """

    lease: Lease
    expires_at: str
    deadline_us: int
    granted_us: int
    heartbeat_sent_us: int
    is_patient: bool
    survives_pauses: bool = False
    policy: Policy = HANDLER
    phase: Phase = Phase.WORKING
    is_rejected: bool = False
    has_failed: bool = False
    deliveries_us: tuple[int, ...] = ()
    made_progress: bool = False
    unsent_progress: Mapping[str, Any] = {}
    has_new_progress: bool = False
    progress_sent_us: int = 0
    outside_progress_at: str | None = None
    excuses: int = 0
    is_renewable: bool = True
    renewing_token: int | None = None


# Transitions


def claimed(
    lease: Lease, deadline_us: int, now_us: int, is_patient: bool, survives_pauses: bool = False
) -> State:
    """A claim has returned `lease`."""
    return State(lease, lease.expires_at, deadline_us, now_us, now_us, is_patient, survives_pauses)


def given_up(state: State) -> State:
    """The attempt is over or is being stopped, so nothing waits beyond the lease's expiry."""
    return replace(state, is_patient=False)


def with_policy(state: State, policy: Policy) -> State:
    """The handler has declared its kind of work."""
    return replace(state, policy=policy)


def amended(state: State, fields: Mapping[str, Any]) -> State:
    """The worker has newer values for fields that describe the task, such as its children."""
    return replace(state, lease=replace(state.lease, **fields))


def progressed(state: State) -> State:
    """The handler has made progress, which earns one renewal."""
    return replace(state, made_progress=True)


def reported(state: State, progress: Mapping[str, Any]) -> State:
    """The handler has progress for the next heartbeat."""
    unsent = {**state.unsent_progress, **progress}
    return replace(state, made_progress=True, has_new_progress=True, unsent_progress=unsent)


def reported_outside(state: State, told_at: str) -> State:
    """Another process's progress report has been used for a renewal."""
    return replace(state, outside_progress_at=told_at)


def excused(state: State) -> State:
    """Other code keeps the handler from making progress, and the lease is about to time out."""
    if not state.is_patient or state.made_progress or state.excuses >= EXCUSES_MAX:
        return state
    return replace(state, made_progress=True, excuses=state.excuses + 1)


def heartbeat_sent(state: State, now_us: int) -> State:
    """A heartbeat has taken the unsent progress."""
    return replace(
        state,
        heartbeat_sent_us=now_us,
        progress_sent_us=now_us if state.unsent_progress else state.progress_sent_us,
        unsent_progress={},
        has_new_progress=False,
    )


def heartbeat_failed(state: State, progress: Mapping[str, Any]) -> State:
    """A heartbeat's `progress` must be sent again, except where a newer report replaces it."""
    return replace(state, unsent_progress={**progress, **state.unsent_progress})


def renewal_sent(state: State, token: int) -> State:
    """A renewal may replace `token` from now on, even if its response is lost."""
    return replace(state, renewing_token=token)


def renewal_refused(state: State) -> State:
    """The store does not renew this task's leases, as for a task in a tenant's workspace."""
    return replace(state, is_renewable=False)


def confirmed(state: State, lease: Lease, deadline_us: int, now_us: int) -> State:
    """The store has extended the lease, or has replaced it with one that has a new fencing token."""
    if (lease.fencing_token, lease.expires_at) < (state.lease.fencing_token, state.expires_at):
        return state  # a later response has overtaken this one
    extended = replace(state, expires_at=lease.expires_at, deadline_us=deadline_us)
    if lease.fencing_token == state.lease.fencing_token:
        return extended
    renewed = replace(
        state.lease,
        fencing_token=lease.fencing_token,
        attempts=lease.attempts if state.survives_pauses else state.lease.attempts,
        failures=lease.failures,
        expires_at=lease.expires_at,
        hard_expires_at=lease.hard_expires_at,
    )
    return replace(extended, lease=renewed, granted_us=now_us, made_progress=False)


def rejected(state: State) -> State:
    """The store has rejected the lease, and it cannot be recovered."""
    return replace(state, is_rejected=True)


def delivery_started(state: State, now_us: int) -> State:
    """A finished step is on its way to the store."""
    return replace(state, deliveries_us=(*state.deliveries_us, now_us))


def delivery_ended(state: State, started_us: int) -> State:
    """The step that was first sent at `started_us` is no longer on its way."""
    remaining = list(state.deliveries_us)
    remaining.remove(started_us)
    return replace(state, deliveries_us=tuple(remaining))


def submitting(state: State, now_us: int) -> State:
    """The task's outcome is on its way to the store."""
    return replace(state, phase=Phase.SUBMITTING, deliveries_us=(*state.deliveries_us, now_us))


def failed(state: State) -> State:
    """The task's outcome is a failure, so its next lease may be the retry."""
    return replace(state, has_failed=True)


def releasing(state: State) -> State:
    """The worker is giving the task back."""
    return replace(state, phase=Phase.RELEASING)


# Decisions


def seconds_left(state: State, now_us: int) -> float:
    """Return the seconds for which the lease is certain to last. If negative, it may have expired."""
    return (state.deadline_us - now_us) / SECOND_US


def interval_seconds(state: State) -> float:
    """Return the seconds between heartbeats: at most half of the queue's `heartbeat_seconds`."""
    if state.survives_pauses and state.lease.heartbeat_seconds > RECLAIM_SECONDS_MAX:
        return RECLAIM_SECONDS_MAX / 2  # after a pause, the task is kept only briefly for this worker
    return max(HEARTBEAT_SECONDS_MIN, state.lease.heartbeat_seconds / 2)


def seconds_until_progress(state: State, now_us: int) -> float | None:
    """Return the seconds until new progress may be sent, or None if there is none."""
    if not state.has_new_progress:
        return None
    return max(0.0, PROGRESS_SECONDS - (now_us - state.progress_sent_us) / SECOND_US)


def seconds_until_timeout(state: State, now_us: int) -> float:
    """Return the seconds until the handler times out, or infinity while heartbeats extend the lease."""
    if state.policy.stops_itself or state.phase is not Phase.WORKING:
        return inf
    return seconds_left(state, now_us) if state.expires_at == state.lease.hard_expires_at else inf


def renewal(state: State, now_us: int, hard_seconds_left: float) -> Renewal:
    """Decide whether to renew. A silent handler may be hung, so it is left to time out."""
    if not state.is_renewable:
        return Renewal.NO
    if state.renewing_token == state.lease.fencing_token:
        return Renewal.YES  # the last renewal got no response
    heartbeats_left = hard_seconds_left / state.lease.heartbeat_seconds
    # An upload delays heartbeats, so it needs an early renewal. But a new token also voids the upload.
    is_in_last_third = 2 * hard_seconds_left <= (now_us - state.granted_us) / SECOND_US
    delivery_heartbeats = EARLY_RENEWAL_HEARTBEATS if is_in_last_third else 1
    if heartbeats_left <= delivery_heartbeats and _is_delivering(state, now_us):
        return Renewal.YES
    if state.phase is not Phase.WORKING:
        return Renewal.NO
    if state.survives_pauses and _is_last_extension(state):
        return Renewal.YES if state.made_progress else Renewal.IF_ACTIVE
    if state.made_progress and heartbeats_left <= state.policy.renewal_heartbeats:
        return Renewal.YES
    return Renewal.IF_ACTIVE if heartbeats_left <= 1 else Renewal.NO


def may_retry(state: State, now_us: int, tried: int, *, is_permanent: bool) -> bool:
    """Return True if a request that the store has not decided should be sent again."""
    if tried < TRIES_MIN or seconds_left(state, now_us) > 0:
        return True
    if is_permanent:
        return False
    # A lease is also rejected after the worker's own result has ended it. A retry then gets the receipt.
    return _is_delivering(state, now_us) if state.is_rejected else state.is_patient


def awaits_ending(state: State, now_us: int) -> bool:
    """Return True if the request that ends the lease is still worth waiting for."""
    if state.is_patient and state.policy.keeps_result:
        return True
    return state.phase is Phase.SUBMITTING and seconds_left(state, now_us) > 0


def may_adopt(state: State) -> bool:
    """Return True if the work, running or finished, would be repeated by a new attempt."""
    return state.is_patient and not (state.is_rejected or state.has_failed or state.phase is Phase.RELEASING)


def is_successor(state: State, lease: Lease) -> bool:
    """Return True if `lease` directly follows this one's expiry, and the task has not changed in between.

    Both times are the store's, because the worker's clock misses a sleep.
    """
    held = state.lease
    is_next = (lease.task_id, lease.fencing_token) == (held.task_id, held.fencing_token + 1)
    return is_next and lease.claimed_at >= state.expires_at and _work_of(lease) == _work_of(held)


def _work_of(lease: Lease) -> object:
    return lease.queue, lease.kind, lease.brief, lease.parks, [child.task_id for child in lease.children]


def _is_last_extension(state: State) -> bool:
    """Return True if the expiry has come close to the hard deadline, where a lapse would be a timeout."""
    lease = state.lease
    close_us = instant_us(lease.hard_expires_at) - lease.heartbeat_seconds * SECOND_US
    return instant_us(lease.expires_at) < close_us <= instant_us(state.expires_at)


def _is_delivering(state: State, now_us: int) -> bool:
    return state.is_patient and any(now_us - since_us < DELIVERY_US_MAX for since_us in state.deliveries_us)
