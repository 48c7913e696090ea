"""Decide which rows of the inbox become tasks, and which get a substitute.

Each task was valid when the application inserted it. Since then, another one may have taken its id. Its
unique key and its dependencies are checked only now.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.access.grants import OWNER
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DELAY_SECONDS_MAX
from tessera.core.models import decode
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.queue.creating import enqueue
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.models import TaskSpec
from tessera.queue.rows import TaskRow
from tessera.queue.state import duplicates, removed_tasks, tasks
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

ENQUEUE: Final = "enqueue"
FAIL: Final = "fail"
CANCEL: Final = "cancel"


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
            specs[row] = replace(decode(row.payload.encode(), TaskSpec), task_id=row.task_id)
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
    calls = {task.task_id: (task.kind, label_text.decode(task.labels)) for task in holders}
    for index, (row, spec) in enumerate(specs.items()):
        call = spec.kind, enqueue.labels_of(spec)
        if index in errors:
            rejected.append(_failed(row, errors[index]))
        elif planned.task_ids[index] != row.task_id:
            problem = duplicates.duplicate_reason(planned.task_ids[index])
            rejected.append(replace(row, action=CANCEL, problem=problem))
        elif index in planned.other_briefs or calls.get(row.task_id, call) != call:
            rejected.append(
                _failed(row, "its id belongs to another function, other arguments or other labels")
            )
    if not rejected:
        return planned, {}
    taken = {*calls, *removed_tasks.named(tx, {row.task_id for row in rejected})}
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
            spec = replace(spec, depends_on=[], unique_key=None, unique_until=None, unique_seconds=0)
            specs.append(
                replace(spec, task_id=row.task_id, delay_seconds=DELAY_SECONDS_MAX, cancel_after_seconds=0)
            )
    more = enqueue.plan(tx, runtime, OWNER, specs, errors={})
    planned = replace(
        accepted,
        tasks=accepted.tasks + more.tasks,
        lanes=sorted({*accepted.lanes, *more.lanes}),
        unlimited=sorted({*accepted.unlimited, *more.unlimited}),
    )
    substituted = {task.task_id for task in more.tasks}
    rows = (row if row.task_id in substituted else replace(row, action=None) for row in rejected)
    return planned, {row.number: row for row in rows}
