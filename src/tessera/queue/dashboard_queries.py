"""Read-only queries that only the web UI uses.

They change with the UI and are not part of the public API. The UI makes all its writes through public
operations.

A *parked* task has given up its lease to wait for a person's input. `task.parks` counts how often it did so.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.limits import EVENTS_SEARCHED_MAX, PARKED_SHOWN_MAX
from tessera.core.models import Nothing
from tessera.core.names import ADMIN_EFFECTS, EFFECT_RANK
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339_or_none
from tessera.queue import queries
from tessera.queue.define_queue import to_models
from tessera.queue.lifecycle import handover
from tessera.queue.models import AskTask, Event, QueueConfig, Result, TaskRef, TaskView
from tessera.queue.resume import resumable_task
from tessera.queue.rows import EventRow, InputRow, ParkedRow, TaskRow
from tessera.queue.state import stored_results
from tessera.queue.state import tasks as task_rows
from tessera.queue.state.event_log import first_event_at, next_event_seq
from tessera.storage.port import Transaction

RESULTS_SHOWN_MAX: Final = 20  # the latest results on a task's page, and as many inputs
EVENTS_SHOWN_MAX: Final = 500  # a task's events per page
GAPS_SKIPPED_MAX: Final = 8  # gaps in the event sequence (one per restore) that are skipped per request


class AskParked(Struct, frozen=True):
    """A request to list the tasks that are waiting for the caller's input, optionally in one queue."""

    queue: str | None = None


class ParkedTasks(Struct, frozen=True):
    """The tasks that are waiting for the caller's input, longest wait first.

    `more` is true if the list was truncated. `now` is the time of the query. All times are in microseconds.
    """

    tasks: list[ParkedRow]
    more: bool
    now: int


class ParkedTask(Struct, frozen=True):
    """A task that is parked (waiting for input), with the schema that the input must match.

    `inputs` holds the inputs that resumed the task on earlier occasions. `parked_by` is the name of the API
    key that parked the task.
    """

    view: TaskView
    parked_by: str | None
    inputs: list[InputRow]
    schema: str | None
    due: int | None
    now: int


class Checked(Struct, frozen=True):
    """A task's submitted result. `intact` is false if the stored data fails its hash check."""

    result: Result
    intact: bool


class TaskPage(Struct, frozen=True):
    """The data for a task's detail page.

    Only the latest inputs and results are included, and `earlier` counts the omitted results. Events are
    paginated: `next` is the cursor of the next page, or None on the last page.
    """

    view: TaskView
    hard_expires_at: str | None  # of the lease, if the task has one
    inputs: list[InputRow]
    results: list[Checked]
    earlier: int
    events: list[Event]
    next: int | None


class TaskPageRequest(Struct, frozen=True):
    """A request for a task's detail page. `since` is an event cursor, or None to start at the beginning."""

    task_id: str
    since: int | None = None


def every_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> list[QueueConfig]:
    """Return the settings of every queue visible to the caller, sorted by name and not paginated."""
    return to_models(tx, task_rows.visible_queues(tx, caller))


def parked(tx: Transaction, runtime: Runtime, caller: Caller, request: AskParked) -> ParkedTasks:
    """List the parked tasks (those waiting for input) that the caller is allowed to resume.

    A `view` key can resume none, and gets those of every effect class.
    """
    queues = task_rows.queue_filter(tx, caller, request.queue)
    if queues is None:
        queues = json_text([row.queue for row in task_rows.visible_queues(tx, caller)])
    effects = caller.effects
    if caller.is_viewer:
        effects = None
    elif not caller.admin:
        effects = (frozenset(EFFECT_RANK.values()) if effects is None else effects) - ADMIN_EFFECTS
    rows: list[ParkedRow] = tx.all(
        "parked_for",
        queues=queues,
        kinds=None if caller.kinds is None else json_text(sorted(caller.kinds)),
        effects=None if effects is None else json_text(sorted(effects)),
        not_by=None if caller.admin else caller.key_id,
        now=tx.now,
        limit=PARKED_SHOWN_MAX + 1,
    )
    return ParkedTasks(rows[:PARKED_SHOWN_MAX], len(rows) > PARKED_SHOWN_MAX, tx.now)


def task_titles(tx: Transaction, runtime: Runtime, caller: Caller, task_ids: list[str]) -> dict[str, str]:
    """Return the title of each task, keyed by id. Tasks that the caller cannot see are omitted."""
    visible = _visible_tasks(tx, caller, task_ids)
    titles = handover.titles_of(tx, [row.serial for row in visible])
    return {row.task_id: titles.get(row.serial, "") for row in visible}


def task_labels(
    tx: Transaction, runtime: Runtime, caller: Caller, task_ids: list[str]
) -> dict[str, dict[str, str]]:
    """Return the labels of each task that has any, keyed by id. Omit tasks that the caller cannot see."""
    visible = _visible_tasks(tx, caller, task_ids) if task_ids else []
    return {row.task_id: label_text.decode(row.labels) for row in visible if row.labels}


def _visible_tasks(tx: Transaction, caller: Caller, task_ids: list[str]) -> list[TaskRow]:
    queues = {row.queue for row in task_rows.visible_queues(tx, caller) if sees_queue(caller, row.name)}
    rows = task_rows.tasks_by_id(tx, task_ids).values()
    return [row for row in rows if row.queue in queues and (caller.kinds is None or row.kind in caller.kinds)]


def parked_task(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> ParkedTask:
    """Return a task that is waiting for input.

    Raise an error if the caller may not supply the input, or if the task is no longer waiting for it.
    """
    task, question = resumable_task(tx, caller, request.task_id)
    due = task.due if question is None else question.expires_at
    if due is not None and due <= tx.now:
        raise InvalidState("the deadline for answering has passed")
    schema = tx.one("schema_of_park", serial=task.serial, park=task.parks)
    view = task_rows.view(tx, caller, task)
    if question is not None:
        view = replace(
            view,
            parks=question.park,
            park_reason=question.text,
            parked_by=question.key_id,
            resume_at=rfc3339_or_none(due),
        )
    key = None if view.parked_by is None else tx.one("key_named", key_id=view.parked_by)
    return ParkedTask(
        view=view,
        parked_by=None if key is None else key.name,
        inputs=tx.all("inputs_of", serial=task.serial)[-RESULTS_SHOWN_MAX:],
        schema=question.answer_schema if question else schema and schema.value,
        due=due,
        now=tx.now,
    )


def story(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskPageRequest) -> TaskPage:
    """Return the data for a task's detail page. The API key must have access to the task's queue."""
    view = queries.task(tx, runtime, caller, AskTask(task_id=request.task_id))
    task = task_rows.get_task(tx, caller, request.task_id)
    results = queries.results(tx, runtime, caller, TaskRef(task_id=request.task_id)).results
    events, after = _task_events(tx, runtime, caller, task, request.since)
    return TaskPage(
        view=view,
        hard_expires_at=rfc3339_or_none(task.hard_expires_at),
        inputs=tx.all("inputs_of", serial=task.serial)[-RESULTS_SHOWN_MAX:],
        results=[Checked(result, _is_intact(result)) for result in results[-RESULTS_SHOWN_MAX:]],
        earlier=max(0, len(results) - RESULTS_SHOWN_MAX),
        events=events,
        next=after,
    )


def _is_intact(result: Result) -> bool:
    """Return False if a result does not match the hash in its receipt.

    A result whose output was deleted by the retention policy cannot be checked, and counts as intact.
    """
    error = None if result.error is None else result.error.encode()
    return result.error == stored_results.REMOVED or stored_results.is_intact(
        result.task_id, result.fencing_token, result.ok, bytes(result.output), error, result.sha256
    )


def _task_events(
    tx: Transaction, runtime: Runtime, caller: Caller, task: TaskRow, since: int | None
) -> tuple[list[Event], int | None]:
    """Return a page of a task's events and the cursor of the next page.

    The event log has no index by task, so this scans the log from the task's creation time. Each call scans a
    limited number of events, so a page may be short even though more events follow.
    """
    last = tx.one("last_seq").value or 0
    first = first_event_at(tx, task.created_at, last) if since is None else since
    rows: list[EventRow] = []
    for _ in range(GAPS_SKIPPED_MAX):
        until = first + EVENTS_SEARCHED_MAX
        rows += tx.all(
            "events_of_task", first=first, until=until, task_id=task.task_id, limit=EVENTS_SHOWN_MAX + 1
        )
        events = [queries.event(row) for row in rows[:EVENTS_SHOWN_MAX]]
        if len(rows) > EVENTS_SHOWN_MAX:
            return events, rows[EVENTS_SHOWN_MAX].seq
        following = next_event_seq(tx, until)
        if following is None or following == until:
            return events, following
        first = following
    return events, first
