"""The `enqueue` and `enqueue_batch` operations, which share one implementation.

`plan` validates the request and builds the new tasks, and `add` inserts them. A task's *brief* is its input,
and its *serial* is its row number. A task waits until those in its `after` have ended. Those in its
`needs` must also succeed: otherwise it is *parked*, and waits for a person's decision.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, may_start, require_task_access, sees_queue
from tessera.core import needs, task_addresses
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound, TesseraError
from tessera.core.limits import DEPENDENCIES_PER_TASK_MAX, DETAIL_CHARS_MAX, SECOND_US
from tessera.core.names import EFFECT_RANK
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, FAILED
from tessera.core.text import label_text
from tessera.core.trace_context import well_formed
from tessera.queue.limits import resources, task_groups
from tessera.queue.models import (
    Enqueued,
    EnqueuedBatch,
    EnqueuedBatchElsewise,
    EnqueuedBefore,
    EnqueuedElsewise,
    TaskBatch,
    TaskSpec,
)
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import KeyHolder, NamedTask, QueueRow
from tessera.queue.state import briefs, lineages, new_tasks, removed_tasks, tasks, titles
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

ID_IN_USE: Final = "the task id is already in use: choose a different id"
HIDDEN_DEPENDENCY: Final = "the API key cannot access the queue of one of the dependencies"
_DERIVED_LABELS: Final = frozenset({task_addresses.SENDER, task_addresses.RECIPIENT, needs.LABEL})


def enqueue(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskSpec) -> Enqueued:
    """Add a task to a queue.

    The new task is ready, or waiting if it has unfinished dependencies. Nothing changes if the queue already
    has a task with the same id, or if another task holds the same `unique_key`. The response then identifies
    the existing task and reports whether its input (`brief`) differs from the one in the request.
    """
    planned = plan(tx, runtime, caller, [request])
    runtime.crash_point("enqueue.read")

    add(tx, caller, planned)
    runtime.crash_point("enqueue.written")
    _park_blocked(tx, planned)
    (task_id,) = planned.task_ids
    if planned.other_briefs:
        return EnqueuedElsewise(task_id=task_id)
    return Enqueued(task_id=task_id) if planned.tasks else EnqueuedBefore(task_id=task_id)


def enqueue_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskBatch) -> EnqueuedBatch:
    """Add several tasks atomically.

    A task may depend on an earlier task of the batch by id. All tasks get the same creation time, so tasks of
    equal priority are claimed in id order. Generated ids increase in the order given.

    Entries with the same id are deduplicated, and the batch is rejected if their inputs (`brief`) differ.
    Entries with the same `unique_key` also become one task, whose id is returned for each of them. Errors
    identify an entry by its zero-based index.
    """
    planned = plan(tx, runtime, caller, request.tasks, is_batch=True)
    runtime.crash_point("enqueue.read")

    add(tx, caller, planned)
    runtime.crash_point("enqueue.written")
    _park_blocked(tx, planned)
    if planned.other_briefs:
        return EnqueuedBatchElsewise(task_ids=planned.task_ids, other_briefs=planned.other_briefs)
    return EnqueuedBatch(task_ids=planned.task_ids)


class NewTasks(Struct, frozen=True):
    """The validated changes that an enqueue request will write.

    `task_ids` has an id for every requested task, including duplicates of existing tasks. `tasks` holds only
    the ones that must be inserted.
    """

    task_ids: list[str]
    tasks: list[NewTask]
    lanes: list[tuple[int, str, int]]  # the (queue, kind, effect class) combinations that are new
    missing_checks: list[tuple[int, int]]  # see `task_groups.missing_checks`
    event_data: dict[str, str]  # JSON event data by task id
    other_briefs: list[int]  # indexes of specs whose task already exists with a different brief
    failed: dict[int, int] = {}  # the states, by serial, of the failed tasks that new ones may need


class _BatchState:
    """The existing tasks that a batch refers to, and the new tasks that the batch has added so far."""

    def __init__(self, tx: Transaction, specs: Sequence[TaskSpec]) -> None:
        named: set[str] = set()
        unique: list[TaskSpec] = []
        for spec in specs:
            if spec.task_id is not None:
                named.add(spec.task_id)
            if spec.depends_on or spec.after or spec.needs:
                named.update(spec.dependency_ids)
            if spec.unique_key is not None:
                unique.append(spec)
        self.tasks = tasks.named(tx, named) if named else {}
        # The id of a removed task stays reserved, so that its work does not run twice.
        self.removed = removed_tasks.named(tx, named - self.tasks.keys()) if named else {}
        # A dependency on a requeued task refers to its successor instead.
        ended = [task for task in self.tasks.values() if lineages.may_be_replaced(tx, task)]
        self.replaced = tasks.replacements(tx, ended) if ended else {}
        needed = (self.dependency(task_id) for spec in specs for task_id in spec.needs or ()) if ended else ()
        self.failed = {task.serial: task.state for task in needed if task and task.state in FAILED}
        self.holders = new_tasks.key_holders(tx, unique) if unique else {}
        self.added: dict[tuple[int, str], NewTask] = {}  # by queue and unique key
        # authorized queues by (name, kind, effect class)
        self.queues: dict[tuple[str, str, str], QueueRow] = {}

    def named(self, task_id: str) -> NamedTask | None:
        """Return the task with this id, even if retention has removed it."""
        return self.tasks.get(task_id) or self.removed.get(task_id)

    def dependency(self, task_id: str) -> NamedTask | None:
        """Return the task that a dependency on `task_id` refers to.

        If that task was requeued, return its replacement.
        """
        return self.replaced.get(task_id) or self.tasks.get(task_id)

    def add(self, task: NewTask, queue_name: str) -> None:
        """Register a new task so that later specs of the batch can refer to it."""
        self.tasks[task.task_id] = NamedTask(0, task.task_id, task.queue, task.state, queue_name, None)
        if task.unique_key is not None:
            self.added[task.queue, task.unique_key] = task


def plan(
    tx: Transaction,
    runtime: Runtime,
    caller: Caller,
    specs: Sequence[TaskSpec],
    *,
    is_batch: bool = False,
    errors: dict[int, str] | None = None,
) -> NewTasks:
    """Validate task specs and build the new tasks, without saving them.

    Pass the result to `add` to save them. In a batch, each error message starts with the spec's index.
    If `errors` is given, invalid specs are skipped, and their messages are added to it by index.
    """
    known = _BatchState(tx, specs)
    new: list[NewTask] = []
    event_data: dict[str, str] = {}
    # Index and brief hash of each spec that has a caller-supplied id.
    explicit_ids: dict[str, tuple[int, str]] = {}
    # index and brief hash of specs that match a stored task, by serial
    existing: dict[int, tuple[int, str]] = {}
    task_ids: list[str] = []
    for index, spec in enumerate(specs):
        try:
            brief = briefs.accepted(spec.brief, "brief")
            task = _planned(tx, runtime, caller, spec, brief, known)
            if spec.task_id is not None or not isinstance(task, NewTask):
                sha256 = task.sha256 if isinstance(task, NewTask) else briefs.digest(brief)
                if spec.task_id is not None and task.task_id == spec.task_id:
                    first, first_sha256 = explicit_ids.setdefault(spec.task_id, (index, sha256))
                    if first_sha256 != sha256:
                        raise InvalidRequest(
                            f"task_id: tasks[{first}] has the same id but a different brief (input)"
                        )
                # The serial is 0 for a task that an earlier spec of this batch adds.
                if not isinstance(task, NewTask) and task.serial:
                    existing.setdefault(task.serial, (index, sha256))
        except TesseraError as error:
            if errors is not None:
                errors[index] = error.detail
                task_ids.append("")
                continue
            prefix = f"tasks[{index}]: " if is_batch else ""
            raise type(error)(f"{prefix}{error.detail}"[:DETAIL_CHARS_MAX]) from error
        if isinstance(task, NewTask):
            new.append(task)
            if spec.task_id is not None or spec.unique_key is not None:
                known.add(task, spec.queue)
            if spec.traceparent:
                event_data[task.task_id] = json_text({"traceparent": spec.traceparent})
        elif spec.task_id is not None:
            # Later specs that depend on this id wait for the existing task.
            known.tasks.setdefault(spec.task_id, task)
        task_ids.append(task.task_id)
    lanes = tasks.missing_lanes(tx, {(task.queue, task.kind, task.effect) for task in new})
    missing_checks = task_groups.missing_checks(tx, new)
    return NewTasks(
        task_ids,
        new,
        lanes,
        missing_checks,
        event_data,
        other_briefs=_differing_briefs(tx, existing),
        failed=known.failed,
    )


def _differing_briefs(tx: Transaction, existing: dict[int, tuple[int, str]]) -> list[int]:
    """Find the tasks in an enqueue request that already exist, but with a different input.

    Return their positions in the request. `existing` is keyed by the stored task's row number. Each value
    holds the position in the request and the hash of the requested input.
    """
    if not existing:
        return []
    stored = briefs.hashes(tx, list(existing))
    return [index for serial, (index, sha256) in existing.items() if stored.get(serial) != sha256]


def add(tx: Transaction, caller: Caller, planned: NewTasks) -> None:
    """Insert the planned tasks."""
    tasks.add_lanes(tx, planned.lanes)
    task_groups.enable_checks(tx, planned.missing_checks)
    tasks.add_all(tx, planned.tasks, "enqueued", caller.key_id, planned.event_data)


def _park_blocked(tx: Transaction, planned: NewTasks) -> None:
    """Park the new tasks that need a failed one. If the engine cannot do that now, the next claim will."""
    if planned.failed and planned.tasks:
        task_ids = [task.task_id for task in planned.tasks]
        tx.follow_up(partial(blocked_tasks.park_new, tx, task_ids, planned.failed), exclusive=False)


def queue_for(tx: Transaction, caller: Caller, spec: TaskSpec) -> QueueRow:
    """Return the spec's queue, or raise an error if the caller may not enqueue this task there."""
    queue = tasks.get_queue(tx, caller, spec.queue)
    authorize(caller, spec, queue.workspace_id)
    return queue


def authorize(caller: Caller, spec: TaskSpec, workspace_id: str | None) -> None:
    """Raise an error if the caller may not enqueue this task. `workspace_id` is that of its queue."""
    require_task_access(caller, spec.queue, spec.kind)
    if workspace_id is not None:
        raise Forbidden(
            "cannot enqueue in a queue that belongs to a workspace (a tenant): add the task with "
            "`tessera lite task define` (or `define_lite_task` in the API), using an admin key"
        )
    may_start(caller, EFFECT_RANK[spec.effect_class])


def validate(spec: TaskSpec) -> None:
    """Make the checks of `plan` that need no store."""
    titles.of_task(spec.title, briefs.accepted(spec.brief, "brief"))
    new_tasks.validate_uniqueness(spec)
    resources.encode(spec.uses, spec.alone)
    label_text.encode(labels_of(spec))
    if spec.cancel_after_seconds:
        _cancel_at(0, spec)


def labels_of(spec: TaskSpec) -> dict[str, str]:
    """Return the labels that a task gets, including those for its sender and recipient."""
    if not (spec.sender or spec.recipient) and _DERIVED_LABELS.isdisjoint(spec.labels):
        return dict(spec.labels)
    labels = task_addresses.with_addresses(spec.labels, spec.sender or None, spec.recipient or None)
    return (
        labels if spec.depends_on or spec.after else needs.without_mark(labels)
    )  # they may be copied from a lease


def _planned(
    tx: Transaction, runtime: Runtime, caller: Caller, spec: TaskSpec, brief: str, known: _BatchState
) -> NewTask | NamedTask:
    """Build a `NewTask` from `spec`, unless it would be a duplicate.

    If a task with the same id or unique key exists, return that task as a `NamedTask`. Nothing needs to be
    inserted in that case.
    """
    new_tasks.validate_uniqueness(spec)
    if spec.labels:
        label_text.check_count(spec.labels)
    target = spec.queue, spec.kind, spec.effect_class
    queue = known.queues.get(target)
    if queue is None:
        queue = known.queues[target] = queue_for(tx, caller, spec)
    if spec.task_id is not None and (existing := known.named(spec.task_id)) is not None:
        if existing.queue != queue.queue and not tx.one(
            "was_in_queue", serial=existing.serial, queue=queue.queue
        ):
            raise IdempotencyConflict(ID_IN_USE)
        return existing
    holder: KeyHolder | None = None
    if spec.unique_key is not None:
        added = known.added.get((queue.queue, spec.unique_key))
        if added is not None:
            return known.tasks[added.task_id]
        holder = known.holders.get((queue.queue, spec.unique_key))
        if holder is not None and new_tasks.holds_key(holder, tx.now):
            return NamedTask(holder.serial, holder.task_id, queue.queue, holder.state, queue.name, None)
    has_dependencies = spec.depends_on or spec.after or spec.needs
    depends_on, pending_deps, needs_label = (
        _dependencies(caller, spec, known) if has_dependencies else ((), 0, None)
    )
    uses = resources.encode(spec.uses, spec.alone) if spec.uses or spec.alone else None
    has_labels = spec.labels or spec.sender or spec.recipient or needs_label
    labels = label_text.encode(labels_of(spec) | (needs_label or {})) if has_labels else None
    task_id = spec.task_id or runtime.new_id("t_")
    effect = EFFECT_RANK[spec.effect_class]
    facts = tasks.fact_values(spec)
    task = replace(
        new_tasks.build(tx, facts, task_id, queue, spec.kind, effect, brief, spec.title, uses, labels),
        depends_on=depends_on,
        pending_deps=pending_deps,
        not_before=tx.now + int(spec.delay_seconds * SECOND_US) if spec.delay_seconds else None,
        traceparent=spec.traceparent and well_formed(spec.traceparent),
        layout=spec.layout or None,
        cancel_at=_cancel_at(tx.now, spec) if spec.cancel_after_seconds else None,
        budget=runtime.new_id("b_") if spec.budget_usd or spec.budget_tokens else None,
        budget_usd=spec.budget_usd,
        budget_tokens=spec.budget_tokens,
    )
    if spec.unique_key is None:
        return task
    previous_holder = 0 if holder is None else holder.serial
    return replace(
        task,
        unique_key=spec.unique_key,
        unique_after=new_tasks.key_after_end(spec),
        unique_before=previous_holder,
    )


def _dependencies(
    caller: Caller, spec: TaskSpec, known: _BatchState
) -> tuple[tuple[str, ...], int, dict[str, str]]:
    """Return the ids of a new task's dependencies, how many are unfinished, and its label if it needs any."""
    needed = _states(caller, "needs", spec.needs or (), known)
    states = _states(caller, "depends_on", spec.depends_on, known)
    states |= _states(caller, "after", spec.after or (), known)
    states |= needed
    if len(states) > DEPENDENCIES_PER_TASK_MAX:
        raise InvalidRequest(
            f"a task can have {DEPENDENCIES_PER_TASK_MAX} dependencies: add a task that waits for some of "
            "them, and depend on it"
        )
    only_awaited = sorted(states.keys() - needed.keys())
    if needed and len(only_awaited) > needs.OTHERS_MAX:
        raise InvalidRequest(
            f"needs: if some dependencies must succeed, at most {needs.OTHERS_MAX} may only have to end: "
            "add a task that waits for those, and depend on it"
        )
    pending = sum(state not in ENDED for state in states.values())
    return tuple(states), pending, needs.mark(len(states), only_awaited) if needed else {}


def _states(caller: Caller, field: str, named: Sequence[str], known: _BatchState) -> dict[str, int]:
    """Return the states of the tasks that `field` names, or of their replacements, by id.

    Each must exist in a queue that the API key can access.
    """
    # A task in a tenant's private queue is reported as missing, so that its output cannot leak.
    dependencies = {
        task_id: task
        for task_id in named
        if (task := known.dependency(task_id)) and task.workspace_id is None
    }
    if not all(sees_queue(caller, task.queue_name) for task in dependencies.values()):
        raise Forbidden(HIDDEN_DEPENDENCY)
    for index, task_id in enumerate(named):
        if task_id in known.removed:
            raise NotFound(
                f"{field}[{index}]: the task finished and was removed by retention: omit this dependency"
            )
        if task_id not in dependencies:
            raise NotFound(f"{field}[{index}]: the task does not exist: enqueue it first")
    return {task.task_id: task.state for task in dependencies.values()}


def _cancel_at(now: int, spec: TaskSpec) -> int:
    """Return the time at which the task will be cancelled automatically.

    Raise `InvalidRequest` unless that time is after the end of the task's start delay.
    """
    if spec.cancel_after_seconds <= spec.delay_seconds:
        raise InvalidRequest("cancel_after_seconds: must be greater than delay_seconds")
    return now + int(spec.cancel_after_seconds * SECOND_US)
