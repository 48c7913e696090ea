"""Task state transitions, as pure functions from the old row to the new row.

`tasks.py` writes the new row, but only if the stored `revision` has not changed since the old row was read.

A *fencing token* increases with each lease of a task, so that writes under an older lease can be rejected.
`due` is when the task's timer fires. `lapse` describes its last expired lease, and is cleared when the task
makes progress. To *dead-letter* a task is to fail it for good.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.states import CANCELLED, CHILDREN, DEAD, DEPENDENCIES, DONE, INPUT, LEASED, READY, WAITING
from tessera.queue.rows import QueueRow, TaskFacts, TaskRow
from tessera.queue.state import lease_terms


class NewTask(TaskFacts, frozen=True):
    """The values needed to insert a task. `new_tasks.py` builds it."""

    task_id: str
    queue: int
    kind: str
    effect: int
    brief: str
    sha256: str  # hash of the brief
    title: str
    now: int
    uses: str | None = None  # in the format of `queue/limits/resources.py`
    labels: str | None = None  # in the format of `core/text/label_text.py`
    own_uses: str | None = None  # see `routes.py`
    depends_on: tuple[str, ...] = ()
    pending_deps: int = 0
    pending_children: int = 0  # only a requeued parent starts with any
    not_before: int | None = None
    parent: int | None = None
    depth: int = 0
    requeued_from: int | None = None
    requirement: int | None = None  # the role and capabilities that a workspace task requires
    traceparent: str | None = None  # trace context of the enqueue
    layout: str | None = None  # of a Python task's arguments
    cancel_at: int | None = None  # when the task is cancelled if it is still unfinished
    unique_key: str | None = None
    unique_after: int | None = None  # how long the task keeps its unique key; see `key_after_end`
    unique_before: int = 0  # serial of the key's previous holder, or 0
    budget: str | None = None  # the id of the budget that the task counts against
    budget_usd: float | None = None  # this amount and the next are set if that budget is new
    budget_tokens: int | None = None

    @property
    def created_at(self) -> int:
        """The creation time."""
        return self.now

    @property
    def state(self) -> int:
        """The initial state: `WAITING` if a dependency or a child is unfinished, otherwise `READY`.

        A new task can already have children if it was created by requeuing a task that had children.
        """
        return WAITING if self.pending_deps or self.pending_children else READY

    @property
    def wait_reason(self) -> int | None:
        """The reason that the task is waiting, or None if it is ready."""
        return _wait_reason(self)

    @property
    def due(self) -> int | None:
        """The time at which the task becomes claimable, if only a start delay is holding it back.

        None if the task has no delay, or has unfinished children or dependencies.
        """
        return None if self.pending_deps or self.pending_children else self.not_before

    @property
    def dependencies(self) -> int:
        """The number of dependencies, including finished ones."""
        return len(self.depends_on)


def leased(
    task: TaskRow, queue: QueueRow, now: int, worker: str, key_id: str | None, claim_key: str | None
) -> TaskRow:
    """Lease a ready task to a worker, incrementing its attempt count and fencing token."""
    expires_at, hard_expires_at = lease_deadlines(
        lease_terms.of(queue, task.app_attempts), now, task.cancel_at
    )
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now,
        state=LEASED,
        not_before=None,
        fencing_token=task.fencing_token + 1,
        attempts=task.attempts + 1,
        worker=worker,
        key_id=key_id,
        claim_key=claim_key,
        claimed_at=now,
        expires_at=expires_at,
        hard_expires_at=hard_expires_at,
    )


def extended(task: TaskRow, queue: QueueRow, now: int) -> TaskRow:
    """Extend a lease after a heartbeat. Only the expiry time changes.

    The new expiry time is computed from now, using the queue's heartbeat settings. In a tenant's private
    queue, an agent may have requested a lease that ends later than that. Such a lease is left unchanged.
    """
    assert task.expires_at is not None
    assert task.hard_expires_at is not None
    expires_at = expiry_after_heartbeat(lease_terms.of(queue, task.app_attempts), now, task.hard_expires_at)
    return replace(
        task, expires_at=expires_at if task.requirement is None else max(expires_at, task.expires_at)
    )


def renewed(task: TaskRow, queue: QueueRow, now: int) -> TaskRow:
    """Replace a lease with a new lease that has the next fencing token and a full duration.

    The renewal does not count as a new attempt.
    """
    expires_at, hard_expires_at = lease_deadlines(
        lease_terms.of(queue, task.app_attempts), now, task.cancel_at
    )
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now,
        fencing_token=task.fencing_token + 1,
        expires_at=expires_at,
        hard_expires_at=hard_expires_at,
    )


def won(task: TaskRow, now: int, agent_id: str, key_id: str | None, lease_seconds: int) -> TaskRow:
    """Return `task` as leased to `agent_id`, the agent that won the bidding for it.

    Bidding is an alternative to an ordinary claim. Agents post bids to a public, ordered log, which decides
    who gets the task.
    """
    until = now + lease_seconds * SECOND_US
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now,
        state=LEASED,
        not_before=None,
        fencing_token=task.fencing_token + 1,
        attempts=task.attempts + 1,
        worker=agent_id,
        key_id=key_id,
        claim_key=None,
        claimed_at=now,
        expires_at=until,
        hard_expires_at=until,
    )


def voided(task: TaskRow, now: int) -> TaskRow:
    """Increment a ready task's fencing token, so that earlier bids for the task become invalid.

    In some queues, agents compete for a task by posting bids to a public log. Each bid is valid for one
    fencing token. Use this if none of the bidders got the lease.
    """
    return replace(task, revision=task.revision + 1, updated_at=now, fencing_token=task.fencing_token + 1)


def done(task: TaskRow, now: int) -> TaskRow:
    """Mark a leased task as done."""
    return _with_state(task, now, DONE)


def failed(
    task: TaskRow, queue: QueueRow, now: int, u: float, error: str | None, *, retry: bool = True
) -> TaskRow:
    """Record a failed attempt: retry the task after a backoff, or dead-letter it.

    The task is dead-lettered if this was its last attempt or `retry` is false. `u` is the random jitter
    factor for the backoff, from 0.5 to 1.
    """
    failures = task.failures + 1
    if lease_terms.is_last_attempt(queue, task) or not retry:
        return replace(_with_state(task, now, DEAD), failures=failures, last_error=error)
    start = _if_future(now + backoff_us(lease_terms.of(queue, task.app_attempts), failures, u), now)
    return replace(
        _with_state(task, now, READY), failures=failures, last_error=error, due=start, not_before=start
    )


def released(task: TaskRow, now: int, delay_seconds: float) -> TaskRow:
    """Make a leased task ready again without counting a failure."""
    start = _if_future(now + int(delay_seconds * SECOND_US), now)
    return replace(_with_state(task, now, READY), due=start, not_before=start)


def delayed(task: TaskRow, now: int, seconds: float) -> TaskRow:
    """Keep a ready task from being claimed for a while."""
    due = now + int(seconds * SECOND_US)
    return replace(revised(task), updated_at=now, due=due, not_before=due)


def handed_on(task: TaskRow, now: int, *, ends_park: bool, voids: bool) -> TaskRow:
    """Return an unfinished task as the next worker gets it: without a lease, failures or a delay.

    `voids` skips a fencing token, which shows a running worker that it has not ended the lease itself.
    """
    token = task.fencing_token + voids
    fresh = replace(task, failures=0, last_error=None, lapse=None, not_before=None, fencing_token=token)
    if task.state != WAITING:
        return _with_state(fresh, now, READY)
    return started(fresh, now) if ends_park else revised(fresh)


def parked(task: TaskRow, now: int, reason: str, key_id: str | None, resume_within: float | None) -> TaskRow:
    """End a lease and make the task wait for input. `resume_within` is an optional timeout in seconds."""
    due = None if resume_within is None else now + int(resume_within * SECOND_US)
    return replace(
        _with_state(task, now, WAITING),
        wait_reason=INPUT,
        due=due,
        parks=task.parks + 1,
        park_reason=reason,
        parked_by=key_id,
        lapse=None,
    )


def split(task: TaskRow, now: int, children: int) -> TaskRow:
    """End a lease and make the task wait for its new children."""
    return replace(
        _with_state(task, now, WAITING),
        wait_reason=CHILDREN,
        pending_children=task.pending_children + children,
        children=task.children + children,
        lapse=None,
    )


def recounted(task: TaskRow, created: int, cancelled: int, asked: int, *, resets: bool) -> TaskRow:
    """Update a leased task's counts of children, questions and failures, ahead of another transition."""
    return replace(
        task,
        children=task.children + created,
        pending_children=task.pending_children + created - cancelled,
        parks=task.parks + asked,
        failures=0 if resets else task.failures,
    )


def revised(task: TaskRow) -> TaskRow:
    """Return the next revision of a row whose state does not change."""
    return replace(task, revision=task.revision + 1)


def suspended(
    task: TaskRow, now: int, wake_in: float | None, question: str | None = None, asked_by: str | None = None
) -> TaskRow:
    """End a lease and make the task wait for input if it has a `question`, or else for children."""
    return replace(
        _with_state(task, now, WAITING),
        wait_reason=CHILDREN if question is None else INPUT,
        due=None if wake_in is None else now + round(wake_in * SECOND_US),
        park_reason=question,
        parked_by=asked_by,
        lapse=None,
    )


def woken(task: TaskRow, now: int) -> TaskRow:
    """Make a waiting task ready, even if it has unfinished children."""
    due = None if task.not_before is None else _if_future(task.not_before, now)
    return replace(_with_state(task, now, READY), due=due)


def resolved(task: TaskRow, now: int, children: int, dependencies: int, wakes: bool | None = None) -> TaskRow:
    """Reduce a task's counts of unfinished children and dependencies by the given amounts.

    When both counts reach zero, the task becomes ready, unless it is parked (waiting for input). For a
    suspended task, `wakes` decides instead.
    """
    children = task.pending_children - children
    dependencies = task.pending_deps - dependencies
    updated = replace(task, pending_children=children, pending_deps=dependencies)
    if wakes:
        return woken(updated, now)
    if wakes is not None or task.wait_reason in (INPUT, None):
        return revised(updated)
    return started(updated, now)


def waiting_again(task: TaskRow, now: int) -> TaskRow:
    """Make a ready task wait, once `held_back` has counted what it waits for."""
    return replace(task, updated_at=now, state=WAITING, due=None, wait_reason=_wait_reason(task))


def held_back(task: TaskRow, children: int, dependencies: int) -> TaskRow:
    """Add `children` and `dependencies` to the counts of tasks that `task` is still waiting for.

    Use this when one of its failed children or dependencies is requeued, so that it waits for the new run.
    """
    more = replace(
        task,
        revision=task.revision + 1,
        pending_children=task.pending_children + children,
        pending_deps=task.pending_deps + dependencies,
    )
    return more if task.wait_reason in (INPUT, None) else replace(more, wait_reason=_wait_reason(more))


def started(task: TaskRow, now: int) -> TaskRow:
    """Return `task` as ready to be claimed, for example after its wait for input has ended.

    If a child or dependency is still unfinished, the task waits for that instead.
    """
    reason = _wait_reason(task)
    if reason is not None:
        return replace(_with_state(task, now, WAITING), wait_reason=reason)
    return woken(task, now)


def edited(
    task: TaskRow, now: int, *, queue: int, priority: int, not_before: int | None, cancel_at: int | None
) -> TaskRow:
    """Change the queue, priority or timing of a task that is not leased.

    `updated_at` changes only if the queue or the start time changes. If the task is waiting for input, the
    deadline for that input stays the same.
    """
    moves = (queue, not_before) != (task.queue, task.not_before)
    due = task.due
    if task.state == READY and not_before != task.not_before:
        due = None if not_before is None else _if_future(not_before, now)
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now if moves else task.updated_at,
        queue=queue,
        priority=priority,
        not_before=not_before,
        cancel_at=cancel_at,
        due=due,
    )


def cancelled(task: TaskRow, now: int, reason: str) -> TaskRow:
    """Mark a task as cancelled."""
    return replace(_with_state(task, now, CANCELLED), cancel_reason=reason)


def dismissed(task: TaskRow, reason: str | None) -> TaskRow:
    """Mark a dead task as needing no attention. A reason of None undoes this."""
    return replace(task, revision=task.revision + 1, cancel_reason=reason)


def unrunnable(task: TaskRow, now: int, error: str) -> TaskRow:
    """Dead-letter a ready task that cannot be run."""
    return replace(_with_state(task, now, DEAD), last_error=error)


def _with_state(task: TaskRow, now: int, state: int) -> TaskRow:
    """Return the task in a new state, with its lease, timer and wait reason cleared."""
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now,
        state=state,
        due=None,
        wait_reason=None,
        park_reason=None,
        parked_by=None,
        worker=None,
        key_id=None,
        claim_key=None,
        claimed_at=None,
        expires_at=None,
        hard_expires_at=None,
    )


def _wait_reason(task: TaskRow | NewTask) -> int | None:
    """Return what a task must wait for: `CHILDREN`, `DEPENDENCIES`, or None if all have finished.

    Do not call this for a task that is waiting for input.
    """
    if task.pending_children:
        return CHILDREN
    return DEPENDENCIES if task.pending_deps else None


def _if_future(instant: int, now: int) -> int | None:
    """Return `instant` if it is in the future, otherwise None."""
    return instant if instant > now else None


def lease_deadlines(queue: QueueRow, now: int, cancel_at: int | None = None) -> tuple[int, int]:
    """Return `(expires_at, hard_expires_at)` for a new lease.

    Heartbeats can extend `expires_at`, but never past `hard_expires_at`. Neither is later than `cancel_at`.
    """
    hard = now + queue.lease_seconds * SECOND_US
    if cancel_at is not None:
        hard = min(hard, cancel_at)
    return expiry_after_heartbeat(queue, now, hard), hard


def expiry_after_heartbeat(queue: QueueRow, now: int, hard_expires_at: int) -> int:
    """Return a lease's expiry time after a heartbeat, capped at its hard deadline."""
    return min(now + queue.heartbeat_seconds * queue.miss_limit * SECOND_US, hard_expires_at)


def backoff_seconds(base: float, cap: float, failures: int, u: float) -> float:
    """Return the backoff in seconds: `min(cap, base * 2 ** (failures - 1)) * u`, with `u` in [0.5, 1.0].

    The calculation does not overflow for any input.
    """
    try:
        ceiling = math.ldexp(base, failures - 1)
    except OverflowError:
        ceiling = cap
    return min(cap, ceiling) * u


def backoff_us(queue: QueueRow, failures: int, u: float) -> int:
    """Return the backoff in microseconds for a queue's settings."""
    seconds = backoff_seconds(queue.backoff_base_seconds, queue.backoff_cap_seconds, failures, u)
    return int(seconds * SECOND_US)
