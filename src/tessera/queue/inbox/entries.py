"""Check tasks against `Facts`, and build the inbox rows that an application inserts in its own transaction.

Unique keys and unknown dependencies are left to the delivery, because they depend on when the commit happens.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.access import grants, key_lookup
from tessera.access.grants import Caller
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound, Unauthorized
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.queue.creating import enqueue
from tessera.queue.inbox.facts import ExistingTask, QueueInfo, StoreSnapshot
from tessera.queue.inbox.review import ENQUEUE, KnownFields
from tessera.queue.models import TaskSpec
from tessera.queue.state import duplicates


class Entry(Struct, frozen=True):
    """The columns of a new `InboxRow`. Without `created_at`, the database's clock applies."""

    task_id: str
    payload: str
    key_id: str | None
    created_at: int | None
    action: str | None = ENQUEUE
    problem: str | None = None


def validate(batch: Sequence[TaskSpec]) -> None:
    """Raise `InvalidRequest` for a task that no store would accept."""
    for index, spec in enumerate(batch):
        try:
            enqueue.validate(spec)
        except InvalidRequest as error:
            if len(batch) == 1:
                raise
            raise type(error)(f"tasks[{index}]: {error.detail}") from error


def authenticate(facts: StoreSnapshot) -> Caller:
    """Return the holder of the wanted API key. Raise `Unauthorized` if the key is not valid."""
    key = facts.key
    if key is None:
        raise Unauthorized
    grants.require_unexpired(key.expires_at, key.revoked_at, facts.now)
    return grants.caller_of(key.key_id, key_lookup.grant_of(key))


def authorize(facts: StoreSnapshot, caller: Caller, spec: TaskSpec) -> None:
    """Raise an error if the caller may not enqueue this task in its queue."""
    workspace_id = facts.queue.workspace_id if facts.queue else None
    if not grants.sees_workspace(caller, workspace_id):
        raise NotFound(f"no queue {spec.queue}: define it first")
    enqueue.authorize(caller, spec, workspace_id)


def existing(facts: StoreSnapshot, spec: TaskSpec) -> ExistingTask | None:
    """Return the task that has the spec's id. Raise `IdempotencyConflict` if it is in another queue."""
    task = facts.tasks.get(spec.task_id or "")
    if task is None and facts.undelivered:
        earlier = msgspec.json.decode(facts.undelivered, type=KnownFields)
        labels = label_text.encode(earlier.labels)
        task = ExistingTask(
            QueueInfo(earlier.queue), earlier.kind, labels, brief=bytes(earlier.brief).decode()
        )
    if task is not None and task.queue.name != spec.queue and not task.was_in_queue:
        raise IdempotencyConflict(enqueue.ID_IN_USE)
    return task


def entry(facts: StoreSnapshot, runtime: Runtime, caller: Caller, spec: TaskSpec) -> Entry:
    """Return the row for a new task."""
    depends_on = [_dependency(facts, caller, *each) for each in enumerate(spec.depends_on)]
    stored = replace(spec, depends_on=[*dict.fromkeys(depends_on)])
    return Entry(
        task_id=spec.task_id or runtime.new_id("t_"),
        payload=msgspec.json.encode(stored).decode(),
        key_id=caller.key_id,
        created_at=runtime.now_us() if runtime.scripted else None,
    )


def _dependency(facts: StoreSnapshot, caller: Caller, index: int, task_id: str) -> str:
    """Check a dependency, and return the id to wait for."""
    task = facts.tasks.get(task_id)
    if task is None or task.kind is None:
        return task_id
    if task.queue.workspace_id is not None:
        raise NotFound(f"depends_on[{index}]: the task does not exist: enqueue it first")
    if not grants.sees_queue(caller, task.queue.name):
        raise Forbidden(enqueue.HIDDEN_DEPENDENCY)
    # A duplicate stands for its survivor, unless a key's access to that task is unknown here.
    survivor_id = duplicates.survivor_id(task.cancel_reason)
    return survivor_id if survivor_id and caller.queues is None else task_id
