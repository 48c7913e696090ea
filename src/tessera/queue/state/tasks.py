"""Look up tasks and write their state changes.

Each change also updates the lease, the task counts and the event log.

`before` and `after` are a task's row before and after a change, which `transitions.py` computes. A task's
*serial* is its row number, and its *brief* is its input. `tx.alarm` tells the storage engine when a queue
next has something due, and `tx.ready` wakes the workers that wait for its tasks.

Why: docs/decisions/leases-and-claims.md#leases-have-a-separate-table
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec import UNSET, Raw

from tessera.access.grants import (
    Caller,
    require_queue_access,
    require_task_access,
    sees_queue,
    sees_workspace,
)
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound
from tessera.core.grouping import group_by
from tessera.core.models import NULL
from tessera.core.names import EFFECT_CLASSES
from tessera.core.states import (
    CANCELLED,
    ENDED,
    INPUT,
    LEASED,
    NEW,
    READY,
    STATES,
    TASK,
    WAIT_REASONS,
    WAITING,
)
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue.limits import reservations, resources, task_groups
from tessera.queue.models import TaskView
from tessera.queue.rows import JobRow, ListedTask, NamedTask, QueueRow, RelativeRow, TaskFacts, TaskRow
from tessera.queue.state import briefs, event_log, label_index, lineages, removed_tasks, routes
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

FACT_NAMES: Final = TaskFacts.__struct_fields__


def get_task(
    tx: Transaction,
    caller: Caller,
    task_id: str,
    *,
    reject_removed: Callable[[Transaction, Caller, str], None] = removed_tasks.reject_not_found,
) -> TaskRow:
    """Return a task's row. Raise `NotFound` if it is missing or in a workspace hidden from the caller."""
    task: TaskRow | None = tx.one("task_named", task_id=task_id)
    if task is None:
        reject_removed(tx, caller, task_id)
    if task is None or not is_visible(tx, caller, task):
        raise NotFound("the task does not exist")
    return task


def readable_task(tx: Transaction, caller: Caller, task_id: str) -> TaskRow:
    """Return a task's row, after checking that the caller's API key can access the task's queue."""
    task = get_task(tx, caller, task_id)
    require_queue_access(caller, queue_of(tx, task).name)
    return task


def readable_survivor(tx: Transaction, caller: Caller, task: TaskRow) -> TaskRow:
    """Return the task that runs in place of a duplicate, or else `task`. The caller must have access."""
    survivor = lineages.surviving(tx, task)
    return task if survivor is task else readable_task(tx, caller, survivor.task_id)


def writable_task(tx: Transaction, caller: Caller, task_id: str) -> TaskRow:
    """Return a task's row, after checking that the caller's API key can access the task's queue and kind."""
    task = get_task(tx, caller, task_id)
    require_task_access(caller, queue_of(tx, task).name, task.kind)
    return task


def task_with_readable_steps(tx: Transaction, caller: Caller, task_id: str) -> TaskRow:
    """Return a task whose steps the caller may read.

    Steps can reveal the task's input, so a caller who may not see the input gets `Forbidden`. Silently hiding
    the steps instead would make a worker think that none had run, and run them again.
    """
    task = readable_task(tx, caller, task_id)
    if not shows_brief(caller, task):
        raise Forbidden(
            "an API key that belongs to a workspace can read a task's steps only while it holds the task's "
            "lease"
        )
    return task


def is_visible(tx: Transaction, caller: Caller, task: TaskRow) -> bool:
    """Return True unless the task is in a workspace (tenant) that is hidden from the caller."""
    return sees_workspace(caller, queue_of(tx, task).workspace_id)


def tasks_by_id(tx: Transaction, task_ids: Sequence[str]) -> dict[str, TaskRow]:
    """Return the rows of the given tasks, keyed by task id. Tasks that do not exist are omitted."""
    if len(task_ids) == 1:
        task = tx.one("task_named", task_id=task_ids[0])
        return {} if task is None else {task_ids[0]: task}
    return {row.task_id: row for row in tx.all("each_task_named", task_ids=json_text(list(task_ids)))}


def numbered(tx: Transaction, serials: Iterable[int]) -> dict[int, TaskRow]:
    """Return the rows of the given tasks, keyed by serial (row number).

    Tasks that do not exist are omitted.
    """
    wanted = sorted(serials)
    if not wanted:
        return {}
    return {row.serial: row for row in tx.all("each_task_numbered", serials=json_text(wanted))}


def named(tx: Transaction, task_ids: Iterable[str | None]) -> dict[str, NamedTask]:
    """Look up tasks without checking permissions, and return them keyed by task id.

    Unknown ids and None entries in `task_ids` are ignored.
    """
    wanted = sorted({task_id for task_id in task_ids if task_id is not None})
    if not wanted:
        return {}
    return {task.task_id: task for task in tx.all("tasks_named", task_ids=json_text(wanted))}


def replacements(tx: Transaction, dependencies: Iterable[NamedTask]) -> dict[str, NamedTask]:
    """Map the id of each requeued task, duplicate or dropped attempt to the task that has replaced it.

    A task that depends on a failed task can then wait for the replacement instead.
    """
    old = {task.serial: task for task in dependencies}
    replacement_ids = lineages.successors(tx, old.values(), with_superseded=True)
    cancelled = numbered(
        tx, (serial for serial in old.keys() - replacement_ids if old[serial].state == CANCELLED)
    )
    for serial, survivor in lineages.survivors(tx, cancelled.values()).items():
        replacement_ids[serial] = lineages.current(tx, survivor).task_id
    rows = named(tx, replacement_ids.values())
    latest = {serial: rows[task_id].serial for serial, task_id in replacement_ids.items()}
    if winners := winners_of(tx, {*old, *latest.values()}):
        replacement_ids |= {
            serial: winner for serial in old if (winner := winners.get(latest.get(serial, serial)))
        }
        rows = named(tx, replacement_ids.values())
    return {old[serial].task_id: rows[task_id] for serial, task_id in replacement_ids.items()}


def winners_of(tx: Transaction, serials: Iterable[int]) -> dict[int, str | None]:
    """Map the serial of each dropped attempt among some coding tasks to the id of the one that has landed."""
    wanted = sorted(serials)
    rows = tx.all("dropped_among", serials=json_text(wanted)) if wanted else []
    return {row.serial: row.winner_id for row in rows}


def get_queue(tx: Transaction, caller: Caller, name: str) -> QueueRow:
    """Return a queue's row. Raise `NotFound` if it is missing or in a workspace hidden from the caller."""
    queue: QueueRow | None = tx.one("queue_named", name=name)
    if queue is None or queue.is_removed or not sees_workspace(caller, queue.workspace_id):
        raise NotFound(f"no queue {name}: define it first")
    return queue


def accessible_queue(tx: Transaction, caller: Caller, name: str) -> QueueRow:
    """Return a queue's row, after checking that the caller's API key can access the queue."""
    queue = get_queue(tx, caller, name)
    require_queue_access(caller, name)
    return queue


def visible_queues(tx: Transaction, caller: Caller, *, with_removed: bool = False) -> list[QueueRow]:
    """Return the queues of the caller's tenant, sorted by name. Admin keys get the queues of all tenants.

    Callers without a tenant get the queues without one. Per-queue permissions are not checked.
    """
    queues: list[QueueRow] = [queue for queue in tx.all("all_queues") if with_removed or not queue.is_removed]
    return [queue for queue in queues if sees_workspace(caller, queue.workspace_id)]


def queue_of(tx: Transaction, task: TaskRow | JobRow) -> QueueRow:
    """Return the row of the queue that a task or an LLM call (`JobRow`) belongs to."""
    return tx.one("queue_numbered", queue=task.queue)


def queue_filter(tx: Transaction, caller: Caller, queue: str | None) -> str | None:
    """Return the ids of the queues that a query should search, as a JSON array such as `[3]`.

    If `queue` is given, check that the caller can access it and return only its id. Otherwise return the ids
    of all queues that the caller can access, or None if the caller is unrestricted.
    """
    if queue is None:
        return accessible_queue_filter(tx, caller)
    return json_text([accessible_queue(tx, caller, queue).queue])


def accessible_queue_filter(tx: Transaction, caller: Caller) -> str | None:
    """Return the ids of the queues that the caller can access, as a JSON array.

    Return None if the caller is an admin with access to every queue.
    """
    if caller.queues is None and caller.admin:
        return None
    return json_text([row.queue for row in visible_queues(tx, caller) if sees_queue(caller, row.name)])


def move(
    tx: Transaction, before: TaskRow, after: TaskRow, event: str, key_id: str | None, **data: object
) -> None:
    """Write one task's change of state, and update its lease, the task counts, the timers and the event log.

    `move_all` does the same for several tasks.
    """
    move_all(tx, [before], [after], event, [key_id], **data)


def move_all(
    tx: Transaction,
    before: Sequence[TaskRow],
    after: Sequence[TaskRow],
    event: str,
    key_ids: Sequence[str | None],
    **data: object,
) -> None:
    """Move several tasks from one state to another, and log an `event` for each task.

    All tasks must have the same old state and the same new state. Leases, task counts and timers are updated
    too. `key_ids` gives the API key that caused each change.
    """
    old_state = before[0].state
    new_state = after[0].state
    assert event in TASK[old_state, new_state], event
    begins_lease = new_state == LEASED
    ends_lease = old_state == LEASED
    tx.save_all("save_task", after)
    if begins_lease:
        tx.save_all("insert_lease", after)
    elif ends_lease:
        tx.save_all("end_lease", before)
    elif old_state == READY:
        reservations.withdraw(tx, before)
    event_data = json_text(data) if data else None
    moved: dict[int, int] = {}
    has_labels = False
    for old, new, key_id in zip(before, after, key_ids, strict=True):
        assert old.state == old_state, event
        assert new.state == new_state, event
        moved[new.queue] = moved.get(new.queue, 0) + 1
        has_labels |= new.labels is not None
        due = new.expires_at if begins_lease else next_due(new)
        if due is not None:
            tx.alarm(new.queue, due)
        if begins_lease and old.not_before is not None:  # the statistics do not count a delay as waiting time
            event_log.note(tx, event, new, key_id, json_text(data | {"not_before": rfc3339(old.not_before)}))
        else:
            event_log.note(tx, event, old if ends_lease else new, key_id, event_data)
    if has_labels:
        label_index.save(tx, after)
    if new_state == READY:
        task_groups.ready(tx, [task for task in after if task.due is None])
    if ends_lease:
        task_groups.freed(tx, before)
    for queue, number in moved.items():
        tx.count(queue, old_state, new_state, number)


def renew(tx: Transaction, before: TaskRow, after: TaskRow, key_id: str | None) -> None:
    """Replace a live lease with its renewal, schedule the new expiry, and log a `renewed` event."""
    assert after.expires_at is not None
    tx.save("save_task", after)
    tx.save("renew_lease", after)
    tx.alarm(after.queue, after.expires_at)
    event_log.note(tx, "renewed", after, key_id, json_text({"renewed_from": before.fencing_token}))


def save(tx: Transaction, after: TaskRow) -> None:
    """Write a task's row. Raise `LostRace` if another transaction has changed the row since it was read."""
    tx.save("save_task", after)
    due = next_due(after)
    if due is not None:
        tx.alarm(after.queue, due)


def edit(tx: Transaction, before: TaskRow, after: TaskRow) -> None:
    """Write the edited settings of a task that is not leased.

    The task keeps its state. If it moves to another queue, the task counts of both queues are updated. Before
    such a move, call `missing_lanes` and `add_lanes` to prepare the new queue for this kind of task.
    """
    tx.save("edit_task", after)
    if before.state == READY:
        reservations.withdraw(tx, [before])
    if after.queue != before.queue:
        label_index.save(tx, [after])
        if resources.is_addressed(after.uses):
            task_groups.added(tx, [after])
        tx.count(before.queue, None, before.state, -1)
        tx.count(after.queue, None, after.state)
    if after.state == READY and after.due is None:
        task_groups.ready(tx, [after])
        tx.ready(after.queue)
    due = next_due(after)
    if due is not None:
        tx.alarm(after.queue, due)


def next_due(task: TaskRow | NewTask) -> int | None:
    """Return when an unleased task's next timer fires, or None if it has no timer.

    The timer can be a start delay, a deadline for input, or an automatic cancellation.
    """
    if task.state in ENDED or task.cancel_at is None:
        return task.due
    return task.cancel_at if task.due is None else min(task.due, task.cancel_at)


def missing_lanes(tx: Transaction, wanted: set[tuple[int, str, int]]) -> list[tuple[int, str, int]]:
    """Return the entries of `wanted` that have no row in the `lanes` table yet.

    That table needs a row for each combination of (queue, task kind, allowed side effects) that tasks use.
    """
    return [
        (queue, kind, effect)
        for queue, kind, effect in sorted(wanted)
        if tx.one("lane_of", queue=queue, kind=kind, effect=effect) is None
    ]


def add_lanes(tx: Transaction, missing: list[tuple[int, str, int]]) -> None:
    """Create a lane for each (queue, kind, effect class) tuple in `missing`.

    A lane is the part of a queue for tasks of one kind and one effect class (allowed side effects).
    """
    for queue, kind, effect in missing:
        tx.write("add_lane", queue=queue, kind=kind, effect=effect)


def add_all(
    tx: Transaction, new: Sequence[NewTask], event: str, key_id: str | None, data: Mapping[str, str]
) -> None:
    """Insert new tasks and their inputs, update the task counts, and record an event for each task.

    `data` is the JSON event data, keyed by task id. Each dependency must already exist or come earlier in
    `new`. Each task refers to a row in the `lanes` table, so create any missing rows first with `add_lanes`.
    """
    if not new:
        return
    tx.save_all("insert_task", new)
    tx.save_all("insert_brief", new)
    labelled: list[NewTask] = []
    unique: list[NewTask] = []
    budgeted: list[NewTask] = []
    with_resources: list[NewTask] = []
    counted: dict[tuple[int, int], int] = {}
    for task in new:
        if task.labels:
            labelled.append(task)
        if task.unique_key is not None:
            unique.append(task)
        if task.budget_usd or task.budget_tokens:
            budgeted.append(task)
        if task.uses is not None:
            with_resources.append(task)
        queue_and_state = task.queue, task.state
        counted[queue_and_state] = counted.get(queue_and_state, 0) + 1
        if (task.not_before or task.cancel_at) and (due := next_due(task)) is not None:
            tx.alarm(task.queue, due)
        tx.event(event, task.queue, task.task_id, None, None, key_id, data.get(task.task_id))
    if labelled:
        label_index.save(tx, labelled)
        label_index.list_for_senders(tx, labelled)
    if unique:
        tx.save_all("hold_unique_key", sorted(unique, key=lambda task: (task.queue, task.unique_key)))
        tx.save_all("remember_key", unique)
    if budgeted:
        tx.save_all("insert_budget", budgeted)
    if with_resources:
        for task in with_resources:
            if task.own_uses is not None:
                tx.save("route_task", task)
        task_groups.added(tx, with_resources)
        task_groups.ready(tx, [task for task in with_resources if task.state == READY and task.due is None])
    for task in new:
        if task.depends_on:
            link(tx, task.task_id, task.depends_on)
    for (queue, state), number in counted.items():
        tx.count(queue, NEW, state, number)


def link(tx: Transaction, task_id: str, depends_on: Sequence[str]) -> None:
    """Store a task's new dependencies. The caller updates the counts in that task's own row."""
    dependencies = json_text(list(depends_on))
    tx.write("mark_dependencies", dependencies=dependencies)
    tx.write("insert_dependencies", task_id=task_id, dependencies=dependencies)


def view(tx: Transaction, caller: Caller, task: TaskRow) -> TaskView:
    """Convert a task row to its API model. The input (`brief`) is null if the caller may not see it."""
    return view_with(tx, task, briefs.intact(tx, task) if shows_brief(caller, task) else None)


def view_with(tx: Transaction, task: TaskRow, brief: briefs.Brief | None) -> TaskView:
    """Convert a task row to its API model, given the input to show."""
    # Callers pass `parks` to `resume`, so it must be the number of the question in `park_reason`.
    current_park = (
        tx.one("suspended_park", serial=task.serial) if task.wait_reason == INPUT and task.parks > 1 else None
    )
    return _view(
        tx,
        task,
        brief,
        parks=task.parks if current_park is None else current_park.value,
        parent_id=id_of(tx, task.parent),
        requeued_from=id_of(tx, task.requeued_from),
        depends_on=dependency_ids(tx, task),
        children=_ids(tx, "child_ids", task) if task.children else [],
    )


def views(tx: Transaction, rows: Sequence[TaskRow]) -> list[TaskView]:
    """Convert the rows of non-durable tasks to their API models, without inputs, in a few queries."""
    ids = {task.serial: task.task_id for task in rows}
    named_serials = {serial for task in rows for serial in (task.parent, task.requeued_from) if serial}
    ids |= {serial: task.task_id for serial, task in numbered(tx, named_serials - ids.keys()).items()}
    owners = [task.serial for task in rows if task.children or task.dependencies]
    relatives: list[RelativeRow] = tx.all("relatives_of_tasks", serials=json_text(owners)) if owners else []
    known = lineages.Lineages(tx, (row.serial for row in relatives if row.requeued_from))
    linked = {
        key: _in_order(group, known, children=bool(key[1]))
        for key, group in group_by(relatives, lambda row: (row.owner, row.is_child)).items()
    }
    return [
        _view(
            tx,
            task,
            brief=None,
            parks=task.parks,
            parent_id=ids.get(task.parent or 0),
            requeued_from=ids.get(task.requeued_from or 0),
            depends_on=linked.get((task.serial, 0), []),
            children=linked.get((task.serial, 1), []),
        )
        for task in rows
    ]


def _in_order(rows: Sequence[RelativeRow], known: lineages.Lineages, *, children: bool) -> list[str]:
    """Return the ids of children or dependencies as `lineages.in_place` sorts them."""
    kept = {known.origin(row.serial) if children else row.serial: row for row in rows}
    return [row.task_id for row in sorted(kept.values(), key=lambda row: known.origin(row.serial))]


def _view(tx: Transaction, task: TaskRow, brief: briefs.Brief | None, **looked_up: Any) -> TaskView:
    leased = task.state == LEASED
    return TaskView(
        task_id=task.task_id,
        queue=queue_of(tx, task).name,
        kind=task.kind,
        effect_class=EFFECT_CLASSES[task.effect],
        state=STATES[task.state],
        wait_reason=None if task.wait_reason is None else WAIT_REASONS[task.wait_reason],
        brief=NULL if brief is None else Raw(brief.text.encode()),
        depth=task.depth,
        attempts=task.attempts,
        failures=task.failures,
        fencing_token=task.fencing_token,
        pending_children=task.pending_children,
        pending_deps=task.pending_deps,
        worker=task.worker if leased else None,
        claimed_at=rfc3339_or_none(task.claimed_at),
        expires_at=rfc3339_or_none(task.expires_at),
        created_at=rfc3339(task.created_at),
        updated_at=rfc3339(task.updated_at),
        not_before=rfc3339_or_none(task.not_before),
        park_reason=task.park_reason,
        parked_by=task.parked_by,
        resume_at=rfc3339_or_none(task.due) if task.state == WAITING else None,
        last_error=task.last_error,
        cancel_reason=task.cancel_reason,
        cancel_at=UNSET if task.cancel_at is None else rfc3339(task.cancel_at),
        labels=label_text.decode(task.labels) if task.labels else UNSET,
        layout=(brief and brief.layout) or UNSET,
        route=routes.route_of(task) or UNSET,
        **looked_up,
        **facts_by_name(task),
    )


def shows_brief(caller: Caller, task: TaskRow) -> bool:
    """Return True if the caller may see a task's input.

    An API key that is restricted to a workspace (a tenant) may see the input only while it holds the task's
    lease.
    """
    return caller.workspace_id is None or (task.state == LEASED and task.key_id == caller.key_id)


def dependency_ids(tx: Transaction, task: TaskRow) -> list[str]:
    """Return the ids of a task's dependencies, oldest first."""
    return _ids(tx, "dependency_ids", task) if task.dependencies else []


def _ids(tx: Transaction, name: str, task: TaskRow) -> list[str]:
    rows: list[ListedTask] = tx.all(name, serial=task.serial)
    return [row.task_id for row in lineages.in_place(tx, rows, children=name == "child_ids")]


def id_of(tx: Transaction, serial: int | None) -> str | None:
    """Return the public id of the task with this serial (row number), or None if `serial` is None."""
    return None if serial is None else tx.one("id_of", serial=serial).value


def facts_by_name(row: TaskFacts) -> dict[str, Any]:
    """Return the `TaskFacts` columns that are not null, as keyword arguments for a model."""
    return {name: value for name in FACT_NAMES if (value := getattr(row, name)) is not None}


def fact_values(source: object, parent: TaskFacts | None = None) -> list[Any]:
    """Return the `TaskFacts` columns of a model or a row, in order. `parent` fills any gaps."""
    values = []
    for name in FACT_NAMES:
        value = getattr(source, name, None)
        values.append(getattr(parent, name, None) if value is None or value is UNSET else value)
    return values
