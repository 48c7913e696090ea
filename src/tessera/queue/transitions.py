"""What a task's row becomes. Pure: the row as it was read goes in, the row as it shall be comes out.

`tasks.py` writes the result, and only if the row's `revision` is still the one that was read.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.states import CANCELLED, CHILDREN, DEAD, DEPENDENCIES, DONE, INPUT, LEASED, READY, WAITING
from tessera.queue import lease_deadlines, retry_delay
from tessera.queue.rows import QueueRow, TaskRow


class NewTask(Struct, frozen=True):
    """A task to be: everything that its insertion writes."""

    task_id: str
    queue: int
    kind: str
    effect: int
    priority: int
    brief: str
    sha256: str  # of the brief
    title: str  # what lists call it
    now: int
    depends_on: tuple[str, ...] = ()
    pending_deps: int = 0
    pending_children: int = 0  # only a requeued parent starts with any
    not_before: int | None = None
    parent: int | None = None
    depth: int = 0
    requeued_from: int | None = None
    requirement: int | None = None  # what it asks of an agent, in a workspace
    uses: str | None = None  # see `resources`
    traceparent: str | None = None  # the trace it was enqueued in
    cancel_at: int | None = None  # when it ends by itself, if nobody has ended it by then
    unique_key: str | None = None
    unique_after: int | None = None  # for how long after its end it stands for that key; see `unique_keys`
    unique_before: int = 0  # the task that stood for the key before

    @property
    def created_at(self) -> int:
        """Every new task is made now."""
        return self.now

    @property
    def state(self) -> int:
        """Ready, unless a dependency or an inherited child has not ended."""
        return WAITING if self.pending_deps or self.pending_children else READY

    @property
    def wait_reason(self) -> int | None:
        """Why it waits, if it does."""
        return _awaited(self)

    @property
    def due(self) -> int | None:
        """When time alone makes it claimable."""
        return None if self.pending_deps or self.pending_children else self.not_before

    @property
    def dependencies(self) -> int:
        """How many tasks it depends on, ended ones too."""
        return len(self.depends_on)


def leased(
    task: TaskRow, queue: QueueRow, now: int, worker: str, key_id: str | None, claim_key: str | None
) -> TaskRow:
    """Ready, then held by a worker: one more attempt, one token higher."""
    expires_at, hard_expires_at = lease_deadlines.deadlines(queue, now, task.cancel_at)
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
    """A lease that gave a sign of life. The task itself does not change. One that was won for a time keeps
    all of it.
    """
    assert task.expires_at is not None
    assert task.hard_expires_at is not None
    expires_at = lease_deadlines.extended(queue, now, task.hard_expires_at)
    return replace(
        task, expires_at=expires_at if task.requirement is None else max(expires_at, task.expires_at)
    )


def renewed(task: TaskRow, queue: QueueRow, now: int) -> TaskRow:
    """A lease that its holder goes on under as a new one: one token higher, with all of its time before it.
    It is the same attempt.
    """
    expires_at, hard_expires_at = lease_deadlines.deadlines(queue, now, task.cancel_at)
    return replace(
        task,
        revision=task.revision + 1,
        updated_at=now,
        fencing_token=task.fencing_token + 1,
        expires_at=expires_at,
        hard_expires_at=hard_expires_at,
    )


def won(task: TaskRow, now: int, agent_id: str, key_id: str | None, lease_seconds: int) -> TaskRow:
    """Ready, then held by the agent that the ordered log has named, for the time that it asked for."""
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
    """A ready task whose contest came to nothing: the next one has another token, so that no message of this
    one, however late, wins it.
    """
    return replace(task, revision=task.revision + 1, updated_at=now, fencing_token=task.fencing_token + 1)


def done(task: TaskRow, now: int) -> TaskRow:
    """A lease that ended well."""
    return _free(task, now, DONE)


def failed(task: TaskRow, queue: QueueRow, now: int, u: float, error: str | None) -> TaskRow:
    """A lease that failed or lapsed: tried again after a backoff, or dead at the last attempt."""
    failures = task.failures + 1
    if failures >= queue.max_attempts:
        return replace(_free(task, now, DEAD), failures=failures, last_error=error)
    start = _later(now + retry_delay.delay_us(queue, failures, u), now)
    return replace(_free(task, now, READY), failures=failures, last_error=error, due=start, not_before=start)


def released(task: TaskRow, now: int, delay_seconds: float) -> TaskRow:
    """A lease given back unharmed."""
    start = _later(now + int(delay_seconds * SECOND_US), now)
    return replace(_free(task, now, READY), due=start, not_before=start)


def parked(task: TaskRow, now: int, reason: str, by: str | None, resume_within: float | None) -> TaskRow:
    """A lease given back until somebody supplies input, or until its time is up."""
    due = None if resume_within is None else now + int(resume_within * SECOND_US)
    return replace(
        _free(task, now, WAITING),
        wait_reason=INPUT,
        due=due,
        parks=task.parks + 1,
        park_reason=reason,
        parked_by=by,
    )


def split(task: TaskRow, now: int, children: int) -> TaskRow:
    """A lease given back until its children have ended."""
    return replace(
        _free(task, now, WAITING),
        wait_reason=CHILDREN,
        pending_children=children,
        children=task.children + children,
    )


def resolved(task: TaskRow, now: int, children: int, dependencies: int) -> TaskRow:
    """Some of what a waiting task waits for has ended; it starts when nothing is left."""
    children, dependencies = task.pending_children - children, task.pending_deps - dependencies
    left = replace(task, pending_children=children, pending_deps=dependencies)
    if task.wait_reason == INPUT:
        return replace(left, revision=task.revision + 1)
    return started(left, now)


def held_back(task: TaskRow, children: int, dependencies: int) -> TaskRow:
    """A waiting task that now also waits for the successors of some failed children and dependencies."""
    more = replace(
        task,
        revision=task.revision + 1,
        pending_children=task.pending_children + children,
        pending_deps=task.pending_deps + dependencies,
    )
    return more if task.wait_reason == INPUT else replace(more, wait_reason=_awaited(more))


def started(task: TaskRow, now: int) -> TaskRow:
    """A waiting task that becomes ready, unless a child or dependency has not ended."""
    if (reason := _awaited(task)) is not None:
        return replace(_free(task, now, WAITING), wait_reason=reason)
    due = None if task.not_before is None else _later(task.not_before, now)
    return replace(_free(task, now, READY), due=due)


def edited(
    task: TaskRow, now: int, *, queue: int, priority: int, not_before: int | None, cancel_at: int | None
) -> TaskRow:
    """A task that nobody holds, with other terms. It counts as changed if it may start at another time or
    place; a task that is parked comes back when it would have.
    """
    moves = (queue, not_before) != (task.queue, task.not_before)
    due = task.due
    if task.state == READY and not_before != task.not_before:
        due = None if not_before is None else _later(not_before, now)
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
    """A task that is to be done no more."""
    return replace(_free(task, now, CANCELLED), cancel_reason=reason)


def dismissed(task: TaskRow, reason: str | None) -> TaskRow:
    """A dead task that needs nobody, and why; without a reason it needs somebody again."""
    return replace(task, revision=task.revision + 1, cancel_reason=reason)


def unreadable(task: TaskRow, now: int, error: str) -> TaskRow:
    """A ready task whose brief cannot be handed out."""
    return replace(_free(task, now, DEAD), last_error=error)


def _free(task: TaskRow, now: int, state: int) -> TaskRow:
    """A task that nobody holds and that waits for nothing: where most moves begin."""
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


def _awaited(task: TaskRow | NewTask) -> int | None:
    """The wait reason of a task that is not parked; None if it has nothing to wait for."""
    if task.pending_children:
        return CHILDREN
    return DEPENDENCIES if task.pending_deps else None


def _later(instant: int, now: int) -> int | None:
    """An instant if it is still to come."""
    return instant if instant > now else None
