"""Operations that summarize tasks.

`overview` lists the summaries. `handover` returns the instructions, notes and questions that a task's next
worker receives. A *sender* is an agent that has enqueued tasks under its name. With `sent_tasks` and
`mark_sent_tasks`, it follows them until it has read how they ended.

A task's *serial* is its row number, and its *brief* is its input.

Why: docs/decisions/limits.md#a-recipient-is-a-hidden-resource
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from tessera.access.grants import Caller, require_queue_access, require_task_access
from tessera.core.canonical_json import json_text
from tessera.core.paging import page_of
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DONE, ENDED, LEASED, READY, STATES
from tessera.core.task_addresses import SENDER
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339
from tessera.data.recall.plain_text import line
from tessera.queue import queries
from tessera.queue.handover.models import (
    ListOverview,
    ListSentTasks,
    MarkedSentTasks,
    MarkSentTasks,
    Overview,
    SentTask,
    SentTasks,
    TaskLine,
)
from tessera.queue.handover.rows import FamilyQuestion, OverviewRow
from tessera.queue.lifecycle import handover as task_handover
from tessera.queue.models import Handover, Progress, TaskRef
from tessera.queue.rows import TaskRow
from tessera.queue.state import label_index, routes, tasks
from tessera.queue.state.lineages import successors
from tessera.queue.waits.suspensions import wait_reasons
from tessera.storage.port import Transaction

OVERVIEW_CHARS_MAX: Final = 200  # a note, question or error shown in a list


def handover(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Handover:
    """Get the context that a worker inherits with a task.

    The context contains the queue's instructions, any notes, questions and answers, and the last attempt's
    progress and checkpoint.
    """
    task = tasks.get_task(tx, caller, request.task_id)
    queue = tasks.queue_of(tx, task)
    require_queue_access(caller, queue.name)
    context = task_handover.of_task(tx, queue, task, task_handover.all_instructions(tx, queue, task.kind))
    return context if tasks.shows_brief(caller, task) else replace(context, title=task.kind)


def overview(tx: Transaction, runtime: Runtime, caller: Caller, request: ListOverview) -> Overview:
    """List task summaries in the queues that the caller can access, oldest first.

    A summary has the task's title, state, worker and progress, and the time of the last state change. It also
    has the last note, the open question and the last error.
    """
    rows = queries.page_of_tasks(tx, caller, request)
    page = rows[: request.limit]
    serials = json_text([task.serial for task in page])
    details: dict[int, OverviewRow] = {row.serial: row for row in tx.all("overview_of", serials=serials)}
    titles = task_handover.titles_of(tx, [task.serial for task in page if tasks.shows_brief(caller, task)])
    successor_ids = successors(tx, page)
    reasons = wait_reasons(tx, page)
    lines = [
        replace(
            _summary(
                tx, task, details[task.serial], titles.get(task.serial) or task.kind, reasons.get(task.serial)
            ),
            requeued_as=successor_ids.get(task.serial),
        )
        for task in page
    ]
    return Overview(lines, page[-1].task_id if len(page) < len(rows) else None)


def sent_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: ListSentTasks) -> SentTasks:
    """List the tasks whose ending their sender has not read yet, oldest first.

    The list includes unfinished tasks, and covers the queues and kinds that the caller can access. A requeued
    task is replaced by its successor.
    """
    access = {
        "queues": tasks.accessible_queue_filter(tx, caller),
        "kinds": None if caller.kinds is None else json_text(sorted(caller.kinds)),
    }
    conditions = {**access, "after": request.after or 0, "limit": request.limit + 1}
    if request.sender is None:
        rows = tx.all("sent_page", **conditions)
    else:
        rows = tx.all("sent_page_of", sender=request.sender, **conditions)
    page, after = page_of(rows, request.limit, "serial")
    senders = {row.serial: row.sender for row in page}
    return SentTasks(_sent_summaries(tx, senders, access) if senders else [], after)


def mark_sent_tasks(
    tx: Transaction, runtime: Runtime, caller: Caller, request: MarkSentTasks
) -> MarkedSentTasks:
    """Take ended tasks off a sender's list, or move tasks to it from the list of any other sender.

    Other tasks are skipped, including those that no longer exist.
    """
    named = tasks.tasks_by_id(tx, request.task_ids).values()
    visible = [task for task in named if tasks.is_visible(tx, caller, task)]
    for task in visible:
        require_task_access(caller, tasks.queue_of(tx, task).name, task.kind)
    sent = [task for task in visible if label_text.value_of(task.labels, SENDER)]
    rows = tx.all("sent_among", serials=json_text([task.serial for task in sent]))
    listed = {row.serial for row in rows if row.sender == request.sender}
    if request.unread:
        changed = [task for task in sent if task.serial not in listed]
    else:
        changed = [task for task in sent if task.serial in listed and task.state in ENDED]
    task_ids = sorted(task.task_id for task in changed)
    runtime.crash_point("mark_sent_tasks.read")

    label_index.remove_from_sent_lists(tx, [task.serial for task in changed])
    if request.unread:
        label_index.add_to_sent_lists(tx, dict.fromkeys(task_ids, request.sender))
        for queue in sorted({task.queue for task in changed if task.state == READY}):
            tx.ready(queue)  # the former sender may be waiting in a claim
    runtime.crash_point("mark_sent_tasks.written")
    return MarkedSentTasks(task_ids)


def _summary(
    tx: Transaction, task: TaskRow, details: OverviewRow, title: str, wait_reason: str | None
) -> TaskLine:
    progress = None
    if details.told_at is not None and details.fencing_token == task.fencing_token:
        progress = Progress(details.line, details.fraction, rfc3339(details.told_at), task.fencing_token)
    since = task.claimed_at if task.state == LEASED and task.claimed_at is not None else task.updated_at
    return TaskLine(
        task_id=task.task_id,
        queue=tasks.queue_of(tx, task).name,
        kind=task.kind,
        title=title,
        state=STATES[task.state],
        wait_reason=wait_reason,
        worker=task.worker or details.last_worker,
        since=rfc3339(since),
        progress=progress,
        last_note=_excerpt(details.note),
        open_question=_excerpt(details.question),
        question_id=details.question_id,
        last_error=_excerpt(task.last_error and redact(task.last_error)),
    )


def _excerpt(text: str | None) -> str | None:
    """Collapse a text to one line and truncate it."""
    if text is None:
        return None
    collapsed = line(text[: 4 * OVERVIEW_CHARS_MAX])
    return collapsed if len(collapsed) <= OVERVIEW_CHARS_MAX else f"{collapsed[: OVERVIEW_CHARS_MAX - 1]}…"


def _sent_summaries(
    tx: Transaction, senders: dict[int, str], access: dict[str, str | None]
) -> list[SentTask]:
    """Describe the tasks whose serials are the keys of `senders`."""
    serials = list(senders)
    rows = tasks.numbered(tx, serials)
    details: dict[int, OverviewRow] = {
        row.serial: row for row in tx.all("overview_of", serials=json_text(serials))
    }
    titles = task_handover.titles_of(tx, serials)
    waits = wait_reasons(tx, list(rows.values()))
    open_questions: dict[int, OverviewRow | FamilyQuestion] = dict(details)
    if parents := [serial for serial in serials if waits.get(serial) == "children"]:
        of_descendants = tx.all("family_questions", serials=json_text(parents), now=tx.now, **access)
        open_questions |= {row.serial: row for row in of_descendants}
    return [
        SentTask(
            task_id=task.task_id,
            queue=tasks.queue_of(tx, task).name,
            title=titles.get(serial) or task.kind,
            sender=senders[serial],
            labels=label_text.decode(task.labels),
            state=STATES[task.state],
            wait_reason=waits.get(serial),
            worker=task.worker or details[serial].last_worker,
            since=rfc3339(task.claimed_at or task.updated_at),
            question_id=None if task.state in ENDED else open_questions[serial].question_id,
            question=None if task.state in ENDED else open_questions[serial].question,
            reason=_reason(task),
            route=routes.route_of(task) or UNSET,
        )
        for serial, task in sorted(rows.items())
    ]


def _reason(task: TaskRow) -> str | None:
    if task.state == DONE:
        return None
    return task.cancel_reason if task.state == CANCELLED else task.last_error
