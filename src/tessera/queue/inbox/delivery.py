"""Move committed tasks from the inbox to their queues, in order.

The *inbox* is a PostgreSQL table into which an application inserts tasks in its own transactions. Each task
was valid when it was inserted, but another one may have taken its id since then. Its unique key and its
dependencies are checked only now.

A task that cannot be enqueued is replaced by a *substitute*: a task with the same kind and input, which never
starts. A second pass fails or cancels the substitute, so that the problem appears wherever users look for the
task. A row's `action` says which pass comes next.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from tessera.access.grants import OWNER
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.limits import BATCH_BYTES_MAX, DELAY_SECONDS_MAX
from tessera.core.loggers import get_logger
from tessera.core.models import decode
from tessera.core.names import APP_SIGNATURES
from tessera.core.runtime import Runtime
from tessera.core.states import READY
from tessera.core.text import label_text
from tessera.data.records.models import PutRecord, RecordRef
from tessera.data.records.records import get_record, put_record
from tessera.queue import enqueue
from tessera.queue.define_queue import define_queue
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.lifecycle import endings, failures
from tessera.queue.models import DefineQueue, TaskSpec
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages, removed_tasks, tasks
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Overdue, Transaction

log = get_logger("tessera.storage")
_PAGE_ROWS: Final = 250
_ACTION_AND_KEY: Final = attrgetter("action", "key_id")
ENQUEUE: Final = "enqueue"
FAIL: Final = "fail"
CANCEL: Final = "cancel"
_NEEDS_PREFIX: Final = "needs "  # also in `fragments.sql`


def deliver(tx: Transaction, runtime: Runtime, last: int) -> None:
    """Deliver the rows up to the number `last`. A busy application may never stop adding later ones."""
    first = tx.one("inbox_start").value
    if first is not None and first <= last:
        raise Overdue(_deliver_page)  # the engine delivers a page, and then calls this function again


def _deliver_page(tx: Transaction, runtime: Runtime) -> int:
    """Process the first rows that have the same action and API key, and return their number."""
    page: list[InboxRow] = tx.all("inbox_page", limit=_PAGE_ROWS, bytes=BATCH_BYTES_MAX)
    rows = list(takewhile(lambda row: _ACTION_AND_KEY(row) == _ACTION_AND_KEY(page[0]), page))
    if not rows:  # another process was faster
        return 0
    if rows[0].action != ENQUEUE:
        _end_substitutes(tx, runtime, rows)
    elif not _create_prerequisite(tx, runtime, rows):
        _enqueue(tx, runtime, rows)
    runtime.crash_point("settle.written")
    return len(rows)


def _enqueue(tx: Transaction, runtime: Runtime, rows: Sequence[InboxRow]) -> None:
    planned, rejected = _plan_tasks(tx, runtime, rows)
    runtime.crash_point("settle.read")

    enqueue.add(tx, replace(OWNER, key_id=rows[0].key_id), planned)
    tx.save_all("remove_inbox_row", [row for row in rows if row.number not in rejected])
    for row in rejected.values():
        tx.save("save_inbox_row", row)
        if row.action is None:
            message = "task %s stays in the table `inbox` and will not run: %s"
            tx.after_commit(partial(log.error, message, row.task_id, row.problem))


def _end_substitutes(tx: Transaction, runtime: Runtime, rows: Sequence[InboxRow]) -> None:
    named = tasks.named(tx, (row.task_id for row in rows))
    held = tasks.numbered(tx, (task.serial for task in named.values() if task.state == READY))
    substitutes = [replace(task, not_before=None) for task in held.values()]
    problems = {row.task_id: str(row.problem) for row in rows}
    if rows[0].action == CANCEL:
        cancellation = endings.plan_cancellation(tx, substitutes)
        runtime.crash_point("settle.read")
        endings.write_cancellation(tx, replace(cancellation, reasons=problems), "", rows[0].key_id)
    else:
        failed = [failures.unrunnable(tx, task, problems[task.task_id]) for task in substitutes]
        ended = endings.plan(tx, [failure.after for failure in failed])
        runtime.crash_point("settle.read")
        for failure in failed:
            failures.write(tx, failure, rows[0].key_id, unreadable=True)
        endings.write(tx, ended)
    tx.save_all("remove_inbox_row", rows)


class KnownFields(TaskSpec, frozen=True, forbid_unknown_fields=False):
    """A task without the fields that only a newer version knows."""


def _plan_tasks(
    tx: Transaction, runtime: Runtime, rows: Sequence[InboxRow]
) -> tuple[enqueue.NewTasks, dict[int, InboxRow]]:
    """Return the tasks to insert, and the rejected rows by number, each with its next action."""
    specs: dict[InboxRow, TaskSpec] = {}
    rejected: list[InboxRow] = []
    for row in rows:
        try:
            spec = decode(row.payload.encode(), TaskSpec)
            specs[row] = replace(spec, task_id=row.task_id, layout=row.layout or "")
        except InvalidRequest as error:
            rejected.append(_failed(row, error.detail))
    errors: dict[int, str] = {}
    planned = enqueue.plan(tx, runtime, OWNER, list(specs.values()), errors=errors)
    called_at = {row.task_id: row.created_at for row in rows}
    planned = replace(planned, tasks=[_backdated(task, called_at[task.task_id]) for task in planned.tasks])
    stored = tasks.named(tx, (row.task_id for row in rows))
    holders: list[NewTask | TaskRow] = [
        *planned.tasks,
        *tasks.numbered(tx, (task.serial for task in stored.values())).values(),
    ]
    kinds_and_labels = {task.task_id: (task.kind, label_text.decode(task.labels)) for task in holders}
    for index, (row, spec) in enumerate(specs.items()):
        kind_and_labels = spec.kind, enqueue.labels_of(spec)
        if index in errors:
            rejected.append(_failed(row, errors[index]))
        elif planned.task_ids[index] != row.task_id:
            problem = lineages.duplicate_reason(planned.task_ids[index])
            rejected.append(replace(row, action=CANCEL, problem=problem))
        elif (
            index in planned.other_briefs
            or kinds_and_labels.get(row.task_id, kind_and_labels) != kind_and_labels
        ):
            rejected.append(
                _failed(row, "its id belongs to another function, other arguments or other labels")
            )
    if not rejected:
        return planned, {}
    taken = {*kinds_and_labels, *removed_tasks.named(tx, {row.task_id for row in rejected})}
    return _with_substitutes(tx, runtime, planned, _with_free_ids(runtime, rejected, taken))


def _backdated(task: NewTask, called_at: int) -> NewTask:
    """Make a task's delay and deadline count from the application's call."""
    elapsed = task.now - called_at
    not_before = task.not_before and task.not_before - elapsed
    cancel_at = task.cancel_at and task.cancel_at - elapsed
    return replace(task, not_before=not_before, cancel_at=cancel_at)


def _failed(row: InboxRow, detail: str) -> InboxRow:
    return replace(row, action=FAIL, problem=f"task {row.task_id} could not be enqueued: {detail}")


def _with_free_ids(runtime: Runtime, rows: Sequence[InboxRow], taken: set[str]) -> list[InboxRow]:
    """Give a new task id to each row whose id is taken."""
    renamed = []
    for row in rows:
        renamed.append(replace(row, task_id=runtime.new_id("t_")) if row.task_id in taken else row)
        taken.add(row.task_id)
    return renamed


def _with_substitutes(
    tx: Transaction, runtime: Runtime, accepted: enqueue.NewTasks, rejected: Sequence[InboxRow]
) -> tuple[enqueue.NewTasks, dict[int, InboxRow]]:
    """Add a substitute for each rejected row. A row for which even that fails gets no further action."""
    specs: list[TaskSpec] = []
    for row in rejected:
        with suppress(msgspec.MsgspecError):
            spec = msgspec.json.decode(row.payload, type=KnownFields)
            spec = replace(spec, depends_on=[], after=[], needs=[], layout=row.layout or "")
            spec = replace(spec, unique_key=None, unique_until=None, unique_seconds=0)
            specs.append(
                replace(spec, task_id=row.task_id, delay_seconds=DELAY_SECONDS_MAX, cancel_after_seconds=0)
            )
    substitutes = enqueue.plan(tx, runtime, OWNER, specs, errors={})
    planned = replace(
        accepted,
        tasks=accepted.tasks + substitutes.tasks,
        lanes=sorted({*accepted.lanes, *substitutes.lanes}),
        missing_checks=sorted({*accepted.missing_checks, *substitutes.missing_checks}),
    )
    substituted = {task.task_id for task in substitutes.tasks}
    rows = (row if row.task_id in substituted else replace(row, action=None) for row in rejected)
    return planned, {row.number: row for row in rows}


class Prerequisites(Struct, frozen=True, omit_defaults=True):
    """A queue's definition, and a function's version by the key of the record that lists its versions.

    The delivery creates these if the application could not. A row lists them in its `problem`. One that is
    known to need them has no `action`.
    """

    queue: DefineQueue | None = None
    signatures: dict[str, dict[str, Any]] = {}

    def as_problem(self) -> str:
        """Return the text for a row's `problem`."""
        return _NEEDS_PREFIX + msgspec.json.encode(self).decode()


def _create_prerequisite(tx: Transaction, runtime: Runtime, rows: Iterable[InboxRow]) -> bool:
    """Create one missing prerequisite of `rows`. Return False, without writing, if there is none."""
    for problem in dict.fromkeys(row.problem for row in rows if row.problem):
        with suppress(msgspec.MsgspecError, TesseraError):  # one row must not block the inbox
            needed = msgspec.json.decode(problem.removeprefix(_NEEDS_PREFIX), type=Prerequisites)
            if needed.queue and tx.one("queue_named", name=needed.queue.name) is None:
                define_queue(tx, runtime, OWNER, needed.queue)
                return True
            if any(_publish(tx, runtime, key, version) for key, version in needed.signatures.items()):
                return True
    return False


def _publish(tx: Transaction, runtime: Runtime, key: str, version: dict[str, Any]) -> bool:
    """Append a version to its record. Return False if the record already has it."""
    versions: list[dict[str, Any]] = []
    revision = None
    with suppress(NotFound):
        record = get_record(tx, runtime, OWNER, RecordRef(store=APP_SIGNATURES, key=key))
        versions = msgspec.json.decode(record.value, type=list[dict[str, Any]])
        revision = record.version
    if any(published.get("digest") == version.get("digest") for published in versions):
        return False
    value = Raw(msgspec.json.encode([*versions, version]))
    put_record(tx, runtime, OWNER, PutRecord(APP_SIGNATURES, key, value, revision))
    return True
