"""requeue: give a dead task's work another chance.

Why: docs/decisions/leases-and-claims.md#repeated-commands-do-no-harm
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState
from tessera.core.states import CANCELLED, DEAD
from tessera.handover import handover, titles
from tessera.queue import briefs, tasks, unique_tasks
from tessera.queue.models import Enqueued, TaskRef
from tessera.queue.rows import TaskRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction

_WITHOUT_RESULT: Final = frozenset({DEAD, CANCELLED})


def requeue(tx: Transaction, runtime: Runtime, caller: Caller, ask: TaskRef) -> Enqueued:
    """Make a new ready task with the brief of a dead one, which stays dead. Until the new task has ended,
    requeuing again gives its id and changes nothing.
    """
    grants.is_admin(caller)
    dead = tasks.known(tx, caller, ask.task_id)
    queue = tasks.queue_of(tx, dead)
    grants.covers_task(caller, queue.name, dead.kind)
    grants.may_start(caller, dead.effect)
    if dead.state != DEAD:
        raise InvalidState("only a dead task can be requeued")
    if going_on := tx.one("requeued_as", serial=dead.serial):
        return Enqueued(task_id=going_on.value)
    brief = briefs.intact(tx, dead)
    if brief is None:
        raise InvalidState("the stored brief is damaged: enqueue the work anew")
    task = renewed(tx, runtime, dead, brief, handover.titles_of(tx, [dead.serial]).get(dead.serial))
    progress = tx.one("progress_of", serial=dead.serial)
    new = unique_tasks.inherited(tx, [task])
    runtime.reach("requeue.read")

    said = {task.task_id: json_text({"requeued_from": dead.task_id})}
    tasks.add_all(tx, new, "requeued", caller.key_id, said)
    if progress is not None and progress.checkpoint is not None:
        tx.write("hand_on_checkpoint", task_id=task.task_id, serial=dead.serial)
    runtime.reach("requeue.written")
    return Enqueued(task_id=task.task_id)


def renewed(
    tx: Transaction, runtime: Runtime, ended: TaskRow, brief: briefs.Brief, title: str | None
) -> NewTask:  # fmt: skip
    """The task that the work of an ended one goes on as."""
    return NewTask(
        task_id=runtime.new_id("t_"),
        queue=ended.queue,
        kind=ended.kind,
        effect=ended.effect,
        priority=ended.priority,
        brief=brief.text,
        sha256=briefs.digest(brief.text),
        now=tx.now,
        requeued_from=ended.serial,
        requirement=ended.requirement,
        traceparent=brief.traceparent,
        title=titles.of_task(title, brief.text),
        uses=ended.uses,
    )


def successors(tx: Transaction, rows: Iterable[TaskRow]) -> dict[int, str]:
    """The tasks that the work of dead and cancelled ones goes on as, by the earlier one's serial."""
    return _following(tx, "successors_of", rows)


def latest(tx: Transaction, rows: Iterable[TaskRow]) -> dict[int, str]:
    """The same, however often the work was requeued: the last task of each line that is not cancelled."""
    return _following(tx, "later_tasks_of", rows)


def _following(tx: Transaction, statement: str, rows: Iterable[TaskRow]) -> dict[int, str]:
    ended = [row.serial for row in rows if row.state in _WITHOUT_RESULT]
    if not ended:
        return {}
    return {one.serial: one.task_id for one in tx.all(statement, serials=json_text(ended))}
