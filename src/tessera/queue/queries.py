"""Read-only operations on queues, tasks, results and events.

A task's *brief* is its input, and its *serial* is its row number. A *parked* task waits for a person's input,
and a *suspended* one is a durable task that has given up its worker while it waits.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import UNSET, Raw, json, to_builtins
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin, require_queue_access, workspace_filter
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX, SECOND_US, WORKER_GONE_SECONDS
from tessera.core.models import NULL, ListNames, Nothing, raw
from tessera.core.names import EVENT_TYPES, VERSION
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import STATE_NUMBER, STATES
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339
from tessera.queue.define_queue import to_models
from tessera.queue.lifecycle import leases
from tessera.queue.limits import resources, waiting
from tessera.queue.models import (
    AskBacklog,
    AskCounts,
    AskTask,
    AskTasks,
    Backlog,
    Counts,
    Event,
    Events,
    Health,
    ListEvents,
    ListTasks,
    QueueCounts,
    QueueHealth,
    Queues,
    Result,
    Results,
    TaskRef,
    Tasks,
    TaskView,
)
from tessera.queue.rows import (
    BacklogRow,
    CountsRow,
    EventRow,
    HealthRow,
    LastResultRow,
    OutlookRow,
    QueueRow,
    StoredResultRow,
    TaskRow,
)
from tessera.queue.state import app_kinds, briefs, label_index, lineages, removed_tasks, stored_results
from tessera.queue.state import tasks as task_rows
from tessera.queue.state.removed_tasks import reject_not_found, was_removed
from tessera.queue.waits.suspensions import wait_reasons
from tessera.storage.port import Transaction

PARKED_COUNTED_MAX: Final = 1_000  # a queue's backlog counts at most this many parked tasks
PAGE_BRIEFS_BYTES_MAX: Final = 4 << 20
DOCUMENTS_READ_MAX: Final = 25  # tasks whose inputs and results are read together; each can have a megabyte


def queues(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Queues:
    """List queues and their settings, sorted by name.

    A queue that belongs to a workspace (a tenant) is visible only to that tenant's API keys and to admin
    keys.
    """
    workspace_id = workspace_filter(caller)
    rows: list[QueueRow] = tx.all(
        "queues_page", after=request.after or "", workspace_id=workspace_id, limit=request.limit + 1
    )
    page, after = page_of(rows, request.limit, "name")
    return Queues(queues=to_models(tx, page), next=after)


def task(tx: Transaction, runtime: Runtime, caller: Caller, request: AskTask) -> TaskView:
    """Get one task. With `follow`, if the task was requeued, get its latest replacement instead."""
    try:
        row = task_rows.readable_task(tx, caller, request.task_id)
    except NotFound as error:
        if (
            request.follow
            and was_removed(error)
            and (ending := removed_tasks.ending_of(tx, caller, request.task_id))
        ):
            error.extra[removed_tasks.ENDING_FIELD] = to_builtins(ending)
        raise
    if request.follow:
        row = lineages.current(tx, task_rows.readable_survivor(tx, caller, row))
        if survivor_id := lineages.survivor_id(row.cancel_reason):
            reject_not_found(tx, caller, survivor_id)
        require_queue_access(caller, task_rows.queue_of(tx, row).name)
    reasons = wait_reasons(tx, [row])
    view = replace(task_rows.view(tx, caller, row), wait_reason=reasons.get(row.serial))
    if request.original and task_rows.shows_brief(caller, row):
        return replace(view, brief=briefs.before_edits(tx, row) or view.brief)
    return view


def tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: AskTasks) -> Tasks:
    """List tasks in the queues that the caller can access, oldest first.

    A page may have fewer than `limit` tasks if their inputs (`brief`) or results are large. Check `next` for
    more.
    """
    rows = page_of_tasks(tx, caller, request)
    page: list[TaskView] = []
    results: list[Result] = []
    size = 0
    reasons = wait_reasons(tx, rows)
    for row, brief, result in _with_documents(
        tx, caller, rows[: request.limit], with_results=request.results
    ):
        page.append(replace(task_rows.view_with(tx, row, brief), wait_reason=reasons.get(row.serial)))
        size += len(page[-1].brief)
        if result is not None:
            results.append(_result(row, result))
            size += len(result.output) + len(result.error or b"")
        if size > PAGE_BRIEFS_BYTES_MAX:
            break
    after = page[-1].task_id if len(page) < len(rows) else None
    return Tasks(tasks=page, next=after, results=results if request.results else UNSET)


def _with_documents(
    tx: Transaction, caller: Caller, rows: list[TaskRow], *, with_results: bool
) -> Iterator[tuple[TaskRow, briefs.Brief | None, LastResultRow | None]]:
    """Yield each task with its input, if the caller may see it, and its last result."""
    for first in range(0, len(rows), DOCUMENTS_READ_MAX):
        part = rows[first : first + DOCUMENTS_READ_MAX]
        inputs = briefs.each_intact(tx, [row for row in part if task_rows.shows_brief(caller, row)])
        result_rows = (
            tx.all("last_results_of", serials=json_text([row.serial for row in part])) if with_results else ()
        )
        results = {result.serial: result for result in result_rows}
        yield from ((row, inputs.get(row.serial), results.get(row.serial)) for row in part)


def page_of_tasks(tx: Transaction, caller: Caller, request: ListTasks) -> list[TaskRow]:
    """Return the rows for a page of tasks, plus one extra row if there is a next page."""
    after = 0 if not request.after else task_rows.get_task(tx, caller, request.after).serial
    queues = task_rows.queue_filter(tx, caller, request.queue)
    labels = label_text.of_filter(request.labels)
    size = request.limit + 1
    if not labels and request.state is None and request.kind is None and queues is None:
        return tx.all("tasks_page", after=after, limit=size)
    states = range(len(STATES)) if request.state is None else [STATE_NUMBER[request.state]]
    conditions = dict(queues=queues, kind=request.kind, effect=None, states=json_text([*states]))
    if not labels:
        return tx.all("tasks_page_of", after=after, limit=size, **conditions)
    matching: list[TaskRow] = []
    while rows := label_index.candidates(tx, labels, conditions, after, size, oldest_first=True):
        matching += [row for row in rows if label_text.has_all(row.labels, labels)]
        if len(matching) > request.limit or len(rows) < size:
            break
        after = rows[-1].serial
        size = PAGE_MAX
    return matching[: request.limit + 1]


def results(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Results:
    """List all results submitted for a task, oldest first.

    A corrupt result has a null output and an error that reports the corruption.
    """
    row = task_rows.readable_task(tx, caller, request.task_id)
    return Results(results=[_result(row, result) for result in tx.all("results_of", serial=row.serial)])


def counts(tx: Transaction, runtime: Runtime, caller: Caller, request: AskCounts) -> Counts:
    """Get the task counts of every queue.

    With `recount`, also count the task rows in the same snapshot, and compare the result with the stored
    counts.
    """
    visible = {queue.name for queue in task_rows.visible_queues(tx, caller)}
    stored = _by_queue(tx.all("counts"), visible)
    as_of = rfc3339(tx.now)
    if not request.recount:
        return Counts(as_of=as_of, queues=stored)
    counted = _by_queue(tx.all("recount"), visible)
    return Counts(as_of=as_of, queues=stored, recount=counted, agree=stored == counted)


def backlog(tx: Transaction, runtime: Runtime, caller: Caller, request: AskBacklog) -> Backlog:
    """Count a queue's unfinished tasks. Without options, only suspended tasks add to the cost."""
    queue = task_rows.accessible_queue(tx, caller, request.name)
    row: BacklogRow = tx.one("backlog", queue=queue.queue, now=tx.now, parked_max=PARKED_COUNTED_MAX)
    held_back = waiting.held_back(tx, queue)
    needed_effects = waiting.needing_effects(tx, caller, queue) if row.ready else {}
    counts = Backlog(
        queue.name,
        row.ready,
        row.leased,
        row.waiting - row.parked,
        row.parked,
        held_back,
        needed_effects or UNSET,
        suspended=row.suspended,
    )
    if request.by_recipient:
        only_addressed = tx.one("any_unaddressed", queue=queue.queue) is None
        counts = replace(
            counts, recipients=resources.ready_counts_by_recipient(tx, queue), only_addressed=only_addressed
        )
    if request.all_recipients:
        counts = replace(counts, unfinished_for=resources.unfinished_counts_by_recipient(tx, queue))
    if request.obstacles:
        python_tasks, python_kinds = _python_tasks(tx, queue) if row.ready else (0, {})
        counts = replace(
            counts,
            blocked=tx.one("blocked_in_queue", queue=queue.queue).value if row.waiting else 0,
            python_tasks=python_tasks,
            python_kinds=python_kinds or UNSET,
        )
    if request.by_handler:
        unknown, only_unknown = _unknown_kinds(tx, queue) if row.ready else ({}, False)
        counts = replace(counts, unknown_kinds=unknown, only_unknown=only_unknown or UNSET)
    if not request.outlook:
        return counts
    if queue.paused:
        return replace(counts, needs_person=row.ready + row.waiting, upcoming={})
    lanes: list[OutlookRow] = tx.all("outlook", queue=queue.queue, limit=PARKED_COUNTED_MAX)
    upcoming: dict[str, int] = {}
    for lane in lanes:
        has_kind = caller.kinds is None or lane.kind in caller.kinds
        if lane.upcoming and has_kind and (caller.effects is None or lane.effect in caller.effects):
            upcoming[lane.kind] = upcoming.get(lane.kind, 0) + lane.upcoming
    return replace(counts, needs_person=sum(lane.blocked for lane in lanes), upcoming=upcoming)


def _python_tasks(tx: Transaction, queue: QueueRow) -> tuple[int, dict[str, int]]:
    """Count the ready tasks that only an app can continue, and by kind those of its other functions."""
    ready = {row.kind: row.tasks for row in tx.all("ready_kinds", queue=queue.queue)}
    started = {row.value for row in tx.all("kinds_with_python_history", queue=queue.queue)}
    published = app_kinds.among(tx, queue.name, ready.keys() - started)
    return sum(ready.get(kind, 0) for kind in started), {kind: ready[kind] for kind in sorted(published)}


def _unknown_kinds(tx: Transaction, queue: QueueRow) -> tuple[dict[str, int], bool]:
    """Count the ready tasks that no running worker claims, and report whether there are no others.

    The counts are empty if no worker is running.
    """
    after = tx.now - WORKER_GONE_SECONDS * SECOND_US
    announced = [row.value for row in tx.all("kinds_of_workers", queue=queue.queue, after=after)]
    if not (announced and all(announced)):
        return {}, False
    known = {kind for kinds in announced for kind in json.decode(kinds)}
    unknown: dict[str, int] = {}
    ready = [row for row in tx.all("ready_by_kind", queue=queue.queue, limit=PARKED_COUNTED_MAX) if row.tasks]
    for row in ready:
        if row.kind not in known:
            unknown[row.kind] = unknown.get(row.kind, 0) + row.tasks
    return unknown, all(row.kind in unknown for row in ready)


def health(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> Health:
    """Report the health of the store and its queues. No API key is required."""
    reaped = tx.one("reaper_last_run")
    visible = task_rows.visible_queues(tx, caller)
    rows: dict[str, HealthRow] = {row.name: row for row in tx.all("health", now=tx.now)}
    stalled_names = waiting.stalled_queues(tx, visible, rows)
    return Health(
        db_ok=tx.writable,
        version=VERSION,
        time=rfc3339(tx.now),
        reaper_last_run=None if reaped is None else rfc3339(reaped.value),
        queues={
            queue.name: _health(tx, queue, rows[queue.name], queue.name in stalled_names)
            for queue in visible
            if queue.name in rows
        },
    )


def events(tx: Transaction, runtime: Runtime, caller: Caller, request: ListEvents) -> Events:
    """List the events after a given `seq`."""
    require_admin(caller)
    return Events(
        events=[event(row) for row in tx.all("events_after", after=request.after, limit=request.limit)]
    )


def _by_queue(rows: list[CountsRow], visible: set[str]) -> dict[str, QueueCounts]:
    return {
        row.name: QueueCounts(**{state: getattr(row, state) for state in STATES})
        for row in rows
        if row.name in visible
    }


def _health(tx: Transaction, queue: QueueRow, row: HealthRow, is_stalled: bool) -> QueueHealth:
    oldest = waiting.oldest_ready_at(tx, queue, row)
    return QueueHealth(
        **{state: getattr(row, state) for state in STATES},
        oldest_ready_age_seconds=None if oldest is None else (tx.now - oldest) / SECOND_US,
        expired_leases=row.expired_leases,
        stalled=is_stalled,
        suspended=row.suspended,
    )


def _result(task: TaskRow, row: StoredResultRow) -> Result:
    ok = bool(row.ok)
    output = NULL
    error = None if row.error is None else row.error.decode(errors="replace")
    if row.output == stored_results.REMOVED_OUTPUT:
        error = stored_results.REMOVED
    elif not stored_results.is_intact(task.task_id, row.fencing_token, ok, row.output, row.error, row.sha256):
        error = stored_results.DAMAGED
    else:
        output = Raw(row.output)
    return Result(
        result_id=leases.result_id(row.result),
        task_id=task.task_id,
        fencing_token=row.fencing_token,
        worker=row.worker,
        ok=ok,
        output=output,
        error=error,
        sha256=row.sha256,
        idempotency_key=row.idempotency_key,
        submitted_at=rfc3339(row.submitted_at),
    )


def event(row: EventRow) -> Event:
    """Convert an event row to its API model."""
    return Event(
        seq=row.seq,
        at=rfc3339(row.at),
        type=EVENT_TYPES[row.type],
        queue=row.queue,
        task_id=row.task_id,
        worker=row.worker,
        fencing_token=row.fencing_token,
        key_id=row.key_id,
        data=raw(row.data),
    )
