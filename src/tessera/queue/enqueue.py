"""enqueue, enqueue_batch: put tasks on queues. Written once, for any number."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound, TesseraError
from tessera.core.limits import DETAIL_CHARS_MAX, SECOND_US
from tessera.core.names import EFFECT_RANK
from tessera.core.states import ENDED, FAILED
from tessera.core.trace_context import well_formed
from tessera.limits import resources, task_groups
from tessera.queue import briefs, removed_tasks, tasks, titles, unique_tasks
from tessera.queue.models import (
    Enqueued,
    EnqueuedBatch,
    EnqueuedBatchElsewise,
    EnqueuedBefore,
    EnqueuedElsewise,
    TaskBatch,
    TaskSpec,
)
from tessera.queue.rows import KeyHolder, NamedTask, QueueRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction


def enqueue(tx: Transaction, runtime: Runtime, caller: Caller, ask: TaskSpec) -> Enqueued:
    """Add a task, which is ready or waits for its dependencies. If its id exists in this queue, or another
    task stands for its `unique_key`, nothing changes: the answer names that task, and says whether its brief
    is another one.
    """
    planned = plan(tx, runtime, caller, [ask])
    runtime.reach("enqueue.read")

    add(tx, caller, planned)
    runtime.reach("enqueue.written")
    (task_id,) = planned.task_ids
    if planned.other_briefs:
        return EnqueuedElsewise(task_id=task_id)
    return Enqueued(task_id=task_id) if planned.tasks else EnqueuedBefore(task_id=task_id)


def enqueue_batch(tx: Transaction, runtime: Runtime, caller: Caller, ask: TaskBatch) -> EnqueuedBatch:
    """Add several tasks, all or none. A task may depend on an earlier one of the batch by its id. All count
    as equally old: with one priority they are claimed by their ids, and ids that the store makes rise in the
    order given. An id that is given twice is one task, and is refused if the briefs differ. Tasks with one
    `unique_key` are one task, and the answer names it in the place of each. A refusal names the task by its
    place, counted from 0.
    """
    planned = plan(tx, runtime, caller, ask.tasks, is_batch=True)
    runtime.reach("enqueue.read")

    add(tx, caller, planned)
    runtime.reach("enqueue.written")
    if planned.other_briefs:
        return EnqueuedBatchElsewise(task_ids=planned.task_ids, other_briefs=planned.other_briefs)
    return EnqueuedBatch(task_ids=planned.task_ids)


class NewTasks(Struct, frozen=True):
    """What comes of some specs: the tasks to add, and the ids that the specs are answered with."""

    task_ids: list[str]
    tasks: list[NewTask]
    lanes: list[tuple[int, str, int]]  # that are missing
    unlimited: list[tuple[int, int]]  # see `task_groups.unlimited`
    said: dict[str, str]  # by their events
    other_briefs: list[int]  # places of specs whose tasks are there with other briefs


class _Known:
    """What the store has, and what the batch has added to it so far."""

    def __init__(self, tx: Transaction, specs: Sequence[TaskSpec]) -> None:
        named: set[str] = set()
        unique: list[TaskSpec] = []
        for spec in specs:
            if spec.task_id is not None:
                named.add(spec.task_id)
            if spec.depends_on:
                named.update(spec.depends_on)
            if spec.unique_key is not None:
                unique.append(spec)
        self.tasks = tasks.named(tx, named) if named else {}
        # An id stays taken when its task is removed: what has run under it does not run twice.
        self.removed = removed_tasks.named(tx, named - self.tasks.keys()) if named else {}
        # A task that was requeued is replaced by its successor, as a dependency only.
        failed = [task for task in self.tasks.values() if task.state in FAILED]
        self.replaced = tasks.replacements(tx, failed) if failed else {}
        self.holders = unique_tasks.holders(tx, unique) if unique else {}
        self.added: dict[tuple[int, str], NewTask] = {}  # by queue and unique key
        self.queues: dict[tuple[str, str, str], QueueRow] = {}  # by the queue, kind and effect class allowed

    def named(self, task_id: str) -> NamedTask | None:
        """The task that has an id, or had it until it was removed."""
        return self.tasks.get(task_id) or self.removed.get(task_id)

    def dependency(self, task_id: str) -> NamedTask | None:
        """The task to wait for when a spec depends on an id."""
        return self.replaced.get(task_id) or self.tasks.get(task_id)

    def add(self, task: NewTask, queue_name: str) -> None:
        """Later tasks of the batch may name this one."""
        self.tasks[task.task_id] = NamedTask(0, task.task_id, task.queue, task.state, queue_name, None)
        if task.unique_key is not None:
            self.added[task.queue, task.unique_key] = task


def plan(
    tx: Transaction, runtime: Runtime, caller: Caller, specs: Sequence[TaskSpec], *, is_batch: bool = False
) -> NewTasks:
    """What comes of some specs, or a refusal, which in a batch begins with the place of the spec."""
    known = _Known(tx, specs)
    new: list[NewTask] = []
    said: dict[str, str] = {}
    # The ids that were chosen, each with its place and its brief's hash.
    given: dict[str, tuple[int, str]] = {}
    there: dict[int, tuple[int, str]] = {}  # the same of the tasks that the store had, by serial
    task_ids: list[str] = []
    for index, spec in enumerate(specs):
        try:
            brief = briefs.accepted(spec.brief, "brief")
            task = _planned(tx, runtime, caller, spec, brief, known)
            if spec.task_id is not None or not isinstance(task, NewTask):
                sha256 = task.sha256 if isinstance(task, NewTask) else briefs.digest(brief)
                if spec.task_id is not None and task.task_id == spec.task_id:
                    first, its_sha256 = given.setdefault(spec.task_id, (index, sha256))
                    if its_sha256 != sha256:
                        raise InvalidRequest(f"task_id: tasks[{first}] has the same one, and another brief")
                if not isinstance(task, NewTask) and task.serial:
                    there.setdefault(task.serial, (index, sha256))
        except TesseraError as refusal:
            place = f"tasks[{index}]: " if is_batch else ""
            raise type(refusal)(f"{place}{refusal.detail}"[:DETAIL_CHARS_MAX]) from refusal
        if isinstance(task, NewTask):
            new.append(task)
            if spec.task_id is not None or spec.unique_key is not None:
                known.add(task, spec.queue)
            if spec.traceparent:
                said[task.task_id] = json_text({"traceparent": spec.traceparent})
        elif spec.task_id is not None:
            # What depends on this id waits for the task that stands.
            known.tasks.setdefault(spec.task_id, task)
        task_ids.append(task.task_id)
    lanes = tasks.missing_lanes(tx, {(task.queue, task.kind, task.effect) for task in new})
    return NewTasks(task_ids, new, lanes, task_groups.unlimited(tx, new), said, _elsewise(tx, there))


def _elsewise(tx: Transaction, there: dict[int, tuple[int, str]]) -> list[int]:
    """The places of specs whose tasks the store has with other briefs."""
    if not there:
        return []
    stored = briefs.hashes(tx, list(there))
    return [place for serial, (place, sha256) in there.items() if stored.get(serial) != sha256]


def add(tx: Transaction, caller: Caller, planned: NewTasks) -> None:
    """Add the new ones."""
    tasks.add_lanes(tx, planned.lanes)
    task_groups.limit(tx, planned.unlimited)
    tasks.add_all(tx, planned.tasks, "enqueued", caller.key_id, planned.said)


def queue_for(tx: Transaction, caller: Caller, spec: TaskSpec) -> QueueRow:
    """The queue of a task that the caller may enqueue; or a refusal."""
    queue = tasks.queue_known(tx, caller, spec.queue)
    grants.covers_task(caller, spec.queue, spec.kind)
    if queue.workspace_id is not None:
        raise Forbidden("a workspace's queue takes the tasks that an admin key defines for an agent's role")
    grants.may_start(caller, EFFECT_RANK[spec.effect_class])
    return queue


def _planned(
    tx: Transaction, runtime: Runtime, caller: Caller, spec: TaskSpec, brief: str, known: _Known
) -> NewTask | NamedTask:
    """The task to add, or the one that is there already or stands for its unique key; or a refusal."""
    unique_tasks.refuse_unclear(spec)
    asked = spec.queue, spec.kind, spec.effect_class
    if (queue := known.queues.get(asked)) is None:
        queue = known.queues[asked] = queue_for(tx, caller, spec)
    if spec.task_id is not None and (there := known.named(spec.task_id)) is not None:
        if there.queue != queue.queue and not tx.one("was_in_queue", serial=there.serial, queue=queue.queue):
            raise IdempotencyConflict("the task id is in use: choose another")
        return there
    holder: KeyHolder | None = None
    if spec.unique_key is not None:
        if (added := known.added.get((queue.queue, spec.unique_key))) is not None:
            return known.tasks[added.task_id]
        holder = known.holders.get((queue.queue, spec.unique_key))
        if holder is not None and unique_tasks.stands(holder, tx.now):
            return NamedTask(holder.serial, holder.task_id, queue.queue, holder.state, queue.name, None)
    depends_on, pending_deps = _dependencies(caller, spec, known) if spec.depends_on else ((), 0)
    task = NewTask(
        task_id=spec.task_id or runtime.new_id("t_"),
        queue=queue.queue,
        kind=spec.kind,
        effect=EFFECT_RANK[spec.effect_class],
        priority=spec.priority,
        brief=brief,
        sha256=briefs.digest(brief),
        title=titles.of_task(spec.title, brief),
        now=tx.now,
        depends_on=depends_on,
        pending_deps=pending_deps,
        not_before=tx.now + int(spec.delay_seconds * SECOND_US) if spec.delay_seconds else None,
        traceparent=spec.traceparent and well_formed(spec.traceparent),
        cancel_at=_cancel_at(tx, spec) if spec.cancel_after_seconds else None,
        uses=resources.kept(spec.uses, spec.alone) if spec.uses or spec.alone else None,
    )
    if spec.unique_key is None:
        return task
    before = 0 if holder is None else holder.serial
    return replace(
        task, unique_key=spec.unique_key, unique_after=unique_tasks.after_end(spec), unique_before=before
    )


def _dependencies(caller: Caller, spec: TaskSpec, there: _Known) -> tuple[tuple[str, ...], int]:
    """The tasks that a spec depends on, and how many of them have not ended. Every one must exist, in a queue
    the key covers. Those of a workspace do not, not even for an admin key: a lease would hand out their
    outputs.
    """
    named = spec.depends_on
    known = {one: task for one in named if (task := there.dependency(one)) and task.workspace_id is None}
    if not all(grants.sees_queue(caller, task.queue_name) for task in known.values()):
        raise Forbidden("depends_on: the key does not cover the queue of every dependency")
    for place, one in enumerate(named):
        if one in there.removed:
            raise NotFound(f"depends_on[{place}]: the task has ended and was removed: leave it out")
        if one not in known:
            raise NotFound(f"depends_on[{place}]: no such task: enqueue it first")
    waited_for = {task.task_id: task.state for task in known.values()}
    return tuple(waited_for), sum(state not in ENDED for state in waited_for.values())


def _cancel_at(tx: Transaction, spec: TaskSpec) -> int:
    """When the task ends by itself. It must be possible to start it before."""
    if spec.cancel_after_seconds <= spec.delay_seconds:
        raise InvalidRequest("cancel_after_seconds: the task would end before its delay is over")
    return tx.now + int(spec.cancel_after_seconds * SECOND_US)
