"""Handle a failed task: schedule a retry, or dead-letter the task, which then gets no more attempts.

Dead-lettering also writes a *tombstone*, a searchable record of the failure.

A transaction must finish all reads before its first write, so this takes two calls. `plan()` reads and builds
a `Failure`, and `write()` saves it.

`tessera.data.recall.index` is imported only when a task is dead-lettered, so that the import does
not slow the start-up of `claim`, `heartbeat` and `submit`.
"""

from __future__ import annotations

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.names import TOMBSTONES
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD
from tessera.core.timestamps import rfc3339
from tessera.data.records.rows import RecordRow
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction


class Failure(Struct, frozen=True):
    """A task's row before and after a failure.

    `tombstone` is set only if the task is dead-lettered. It is a JSON summary of the failure, which is added
    to the search index.
    """

    before: TaskRow
    after: TaskRow
    tombstone: str | None
    brief: str = ""  # the start of the task's input, for indexing the tombstone


def plan(
    tx: Transaction, runtime: Runtime, task: TaskRow, error: str | None, *, retry: bool = True
) -> Failure:
    """Plan how to handle a failed attempt at a task: either retry the task or dead-letter it."""
    queue = tasks.queue_of(tx, task)
    # The random factor adds jitter to the retry delay.
    after = transitions.failed(task, queue, tx.now, runtime.uniform(0.5, 1.0), error, retry=retry)
    return _dead_lettered(tx, task, after) if after.state == DEAD else Failure(task, after, None)


def unrunnable(tx: Transaction, task: TaskRow, error: str) -> Failure:
    """Return the `Failure` that dead-letters a ready task, for example because its stored input is corrupt.

    Left in the queue, such a task would block the tasks behind it.
    """
    after = transitions.unrunnable(task, tx.now, error)
    return _dead_lettered(tx, task, after)


def write(tx: Transaction, failure: Failure, key_id: str | None, **data: object) -> None:
    """Save a task's failed attempt, by scheduling a retry or dead-lettering the task.

    Dead-lettering also stores a searchable record of the failure.
    """
    before = failure.before
    after = failure.after
    if failure.tombstone is None:
        event = "retry_scheduled" if after.failures > before.failures else "released"  # an uncounted crash
        tasks.move(tx, before, after, event, key_id, failures=after.failures, **data)
        return
    tasks.move(tx, before, after, "dead_lettered", key_id, failures=after.failures, **data)
    record = RecordRow(TOMBSTONES, after.task_id, 1, failure.tombstone, tx.now)
    tx.save("insert_record", record)
    tx.write("insert_record_head", store=record.store, key=record.key, version=record.version)
    from tessera.data.recall import index

    index.index_record(tx, record, failure.brief)


def _dead_lettered(tx: Transaction, before: TaskRow, after: TaskRow) -> Failure:
    from tessera.data.recall import index

    return Failure(before, after, _tombstone(tx, after), index.brief_beginning(tx, after.task_id))


def _tombstone(tx: Transaction, after: TaskRow) -> str:
    sha256 = tx.one("brief_hash_of", serial=after.serial)
    return tombstone(
        tasks.queue_of(tx, after),
        after.task_id,
        after.kind,
        None if sha256 is None else sha256.value,
        after.failures,
        after.last_error,
        tx.now,
    )


def tombstone(
    queue: QueueRow, task_id: str, kind: str, sha256: str | None, failures: int, error: str | None, at: int
) -> str:
    """Build a tombstone: the JSON record that describes a dead-lettered task.

    Any API key with the `store` scope and the queue can read a tombstone. So if `queue` is private to
    a tenant, the record omits `error` and the input hash `sha256`. The hash would let a reader confirm a
    guess at the input.
    """
    secret = queue.workspace_id is not None
    return json_text(
        {
            "task_id": task_id,
            "queue": queue.name,
            "kind": kind,
            "brief_sha256": None if secret else sha256,
            "failures": failures,
            "last_error": None if secret else error and redact(error),
            "dead_at": rfc3339(at),
        }
    )
