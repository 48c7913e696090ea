"""What a call must know about the store before it adds tasks to the inbox.

`storage/postgres/inbox_insertion.py` reads the same facts on the application's connection.
"""

from __future__ import annotations

from msgspec import Struct

from tessera.access.rows import KeyRow
from tessera.core.runtime import Runtime
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, tasks
from tessera.storage.port import Transaction


class Lookup(Struct, frozen=True):
    """What a call refers to. `packed_ids` maps its own id and its dependencies to their packed form."""

    queue: str
    task_id: str | None
    packed_ids: dict[str, str]
    key_sha256: str | None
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
    was_in_queue: bool = False  # an edit has moved it out of the wanted queue
    brief: str | None = None
    original_brief: str | None = None  # before the first edit


class StoreSnapshot(Struct, frozen=True):
    """What the store has of the `Lookup` things. `undelivered` is the payload of an inbox row with the id."""

    now: int = 0
    queue: QueueInfo | None = None
    key: KeyRow | None = None
    tasks: dict[str, ExistingTask] = {}
    undelivered: str | None = None
    signatures: str | None = None


def read_snapshot(tx: Transaction, runtime: Runtime, wanted: Lookup) -> StoreSnapshot:
    """Read the facts on the store's own connection, except for the signatures and the inbox."""
    queue = tx.one("queue_named", name=wanted.queue)
    known = {
        task_id: ExistingTask(QueueInfo(task.queue_name, task.workspace_id))
        for task_id, task in removed_tasks.named(tx, wanted.packed_ids).items()
    }
    for task_id, task in tasks.tasks_by_id(tx, list(wanted.packed_ids)).items():
        known[task_id] = _existing_task(tx, task, queue and queue.queue)
    key = tx.one("key_hashed", key_sha256=wanted.key_sha256) if wanted.key_sha256 else None
    return StoreSnapshot(tx.now, queue and QueueInfo(queue.name, queue.workspace_id), key, known)


def _existing_task(tx: Transaction, task: TaskRow, wanted_queue: int | None) -> ExistingTask:
    queue = tasks.queue_of(tx, task)
    original = briefs.before_edits(tx, task)
    return ExistingTask(
        queue=QueueInfo(queue.name, queue.workspace_id),
        kind=task.kind,
        labels=task.labels,
        cancel_reason=task.cancel_reason,
        was_in_queue=bool(tx.one("was_in_queue", serial=task.serial, queue=wanted_queue)),
        brief=briefs.for_holder(tx, task).text,
        original_brief=None if original is None else bytes(original).decode(),
    )
