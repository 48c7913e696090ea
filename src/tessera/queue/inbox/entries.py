"""Check a task, and build the inbox row that an application inserts in its own transaction.

The application's transaction cannot run Tessera's operations. So it reads what the checks need into a
`StoreSnapshot`: the queue, the API key and the tasks that the new one names. The checks then use only that
snapshot. `storage/postgres/application_inbox.py` reads it on the application's connection, and
`read_snapshot` on the store's own.

Unique keys and unknown dependencies are left to `delivery.py`, because they depend on when the commit
happens.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from tessera.access import api_keys, grants
from tessera.access.grants import Caller
from tessera.access.rows import KeyRow
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.queue import enqueue
from tessera.queue.inbox.delivery import ENQUEUE, KnownFields
from tessera.queue.models import TaskSpec
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, lineages, removed_tasks, tasks
from tessera.storage.port import Transaction


class Lookup(Struct, frozen=True):
    """The names to look up in the store before a task is added to the inbox."""

    queue: str
    task_id: str | None
    packed_ids: dict[str, str]  # by the ids of the task and its dependencies: see `removed_tasks.packed`
    key_sha256: str | None  # the hash of the application's API key
    signatures: tuple[str, str]  # the store and key of the record that lists the function's versions


class QueueInfo(Struct, frozen=True):
    """A queue, and the workspace to which it belongs."""

    name: str
    workspace_id: str | None = None


class ExistingTask(Struct, frozen=True):
    """A task whose id is taken. `kind` is None if retention has removed it."""

    queue: QueueInfo
    kind: str | None = None
    labels: str | None = None
    cancel_reason: str | None = None
    was_in_queue: bool = False  # an edit has moved it out of the requested queue
    brief: str | None = None
    original_brief: str | None = None  # before the first edit


class StoreSnapshot(Struct, frozen=True):
    """The result of a `Lookup`. Whatever does not exist is None, or is omitted from `tasks`."""

    now: int = 0
    queue: QueueInfo | None = None
    key: KeyRow | None = None
    tasks: dict[str, ExistingTask] = {}  # by id
    undelivered: str | None = None  # the payload of an inbox row that already has the task's id
    signatures: str | None = None  # the function's published versions, as JSON


def read_snapshot(tx: Transaction, runtime: Runtime, lookup: Lookup) -> StoreSnapshot:
    """Read a snapshot on the store's own connection, except for the signatures and the inbox."""
    queue = tx.one("queue_named", name=lookup.queue)
    known = {
        task_id: ExistingTask(QueueInfo(task.queue_name, task.workspace_id))
        for task_id, task in removed_tasks.named(tx, lookup.packed_ids).items()
    }
    for task_id, task in tasks.tasks_by_id(tx, list(lookup.packed_ids)).items():
        known[task_id] = _existing_task(tx, task, queue and queue.queue)
    key = tx.one("key_hashed", key_sha256=lookup.key_sha256) if lookup.key_sha256 else None
    queue_info = QueueInfo(queue.name, queue.workspace_id) if queue else None
    return StoreSnapshot(tx.now, queue_info, key, known)


def _existing_task(tx: Transaction, task: TaskRow, requested_queue: int | None) -> ExistingTask:
    queue = tasks.queue_of(tx, task)
    original = briefs.before_edits(tx, task)
    return ExistingTask(
        queue=QueueInfo(queue.name, queue.workspace_id),
        kind=task.kind,
        labels=task.labels,
        cancel_reason=task.cancel_reason,
        was_in_queue=bool(tx.one("was_in_queue", serial=task.serial, queue=requested_queue)),
        brief=briefs.for_holder(tx, task).text,
        original_brief=None if original is None else bytes(original).decode(),
    )


class Entry(Struct, frozen=True):
    """The columns of a new `InboxRow`. Without `created_at`, the database's clock applies."""

    task_id: str
    payload: str
    key_id: str | None
    created_at: int | None
    action: str | None = ENQUEUE
    problem: str | None = None
    layout: str | None = None


def validate(batch: Sequence[TaskSpec]) -> None:
    """Raise `InvalidRequest` for a task that no store would accept."""
    for index, spec in enumerate(batch):
        try:
            enqueue.validate(spec)
        except InvalidRequest as error:
            if len(batch) == 1:
                raise
            raise type(error)(f"tasks[{index}]: {error.detail}") from error


def authenticate(snapshot: StoreSnapshot) -> Caller:
    """Return the holder of the application's API key. Raise `Unauthorized` if the key is not valid."""
    return api_keys.holder_of(snapshot.key, snapshot.now)


def authorize(snapshot: StoreSnapshot, caller: Caller, spec: TaskSpec) -> None:
    """Raise an error if the caller may not enqueue this task in its queue."""
    workspace_id = snapshot.queue.workspace_id if snapshot.queue else None
    if not grants.sees_workspace(caller, workspace_id):
        raise NotFound(f"no queue {spec.queue}: define it first")
    enqueue.authorize(caller, spec, workspace_id)


def existing(snapshot: StoreSnapshot, spec: TaskSpec) -> ExistingTask | None:
    """Return the task that has the spec's id. Raise `IdempotencyConflict` if it is in another queue."""
    task = snapshot.tasks.get(spec.task_id or "")
    if task is None and snapshot.undelivered:
        earlier = msgspec.json.decode(snapshot.undelivered, type=KnownFields)
        labels = label_text.encode(earlier.labels)
        task = ExistingTask(
            QueueInfo(earlier.queue), earlier.kind, labels, brief=bytes(earlier.brief).decode()
        )
    if task is not None and task.queue.name != spec.queue and not task.was_in_queue:
        raise IdempotencyConflict(enqueue.ID_IN_USE)
    return task


def entry(snapshot: StoreSnapshot, runtime: Runtime, caller: Caller, spec: TaskSpec) -> Entry:
    """Return the row for a new task."""
    dependencies = {
        field: [*dict.fromkeys(_dependency(snapshot, caller, field, *each) for each in enumerate(task_ids))]
        for field in ("depends_on", "after", "needs")
        if (task_ids := getattr(spec, field))
    }
    stored = replace(spec, **dependencies, layout=UNSET)
    return Entry(
        task_id=spec.task_id or runtime.new_id("t_"),
        payload=msgspec.json.encode(stored).decode(),
        key_id=caller.key_id,
        created_at=runtime.now_us() if runtime.scripted else None,
        layout=spec.layout or None,
    )


def _dependency(snapshot: StoreSnapshot, caller: Caller, field: str, index: int, task_id: str) -> str:
    """Check a dependency, and return the id to wait for."""
    task = snapshot.tasks.get(task_id)
    if task is None or task.kind is None:
        return task_id
    if task.queue.workspace_id is not None:
        raise NotFound(f"{field}[{index}]: the task does not exist: enqueue it first")
    if not grants.sees_queue(caller, task.queue.name):
        raise Forbidden(enqueue.HIDDEN_DEPENDENCY)
    # A task that was cancelled as a duplicate is replaced by the one that was kept. That is skipped for an
    # API key that is restricted to some queues, because its access to the kept task is unknown here.
    survivor_id = lineages.survivor_id(task.cancel_reason)
    return survivor_id if survivor_id and caller.queues is None else task_id
