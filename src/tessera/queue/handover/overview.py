"""Operations that summarize tasks and show what a task's next worker will receive.

`overview` lists the summaries. `handover` returns a task's notes, questions, instructions and saved progress.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_queue_access
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED, STATES
from tessera.core.times.timestamps import rfc3339
from tessera.data.recall.plain_text import line
from tessera.queue.handover.models import ListOverview, Overview, TaskLine
from tessera.queue.handover.rows import OverviewRow
from tessera.queue.leasing import handover as task_handover
from tessera.queue.models import Handover, Progress, TaskRef
from tessera.queue.reading import queries
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import successors
from tessera.queue.waits.reasons import wait_reasons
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
    found = task_handover.of_task(tx, queue, task, task_handover.all_instructions(tx, queue, task.kind))
    return found if tasks.shows_brief(caller, task) else replace(found, title=task.kind)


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
