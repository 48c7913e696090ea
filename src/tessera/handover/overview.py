"""overview, handover: what goes on in a queue, in short, and all that is passed on with one task."""

from __future__ import annotations

from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import OVERVIEW_CHARS_MAX
from tessera.core.states import LEASED, STATES, WAIT_REASONS
from tessera.core.timestamps import rfc3339
from tessera.handover.models import ListOverview, Overview, TaskLine
from tessera.handover.rows import OverviewRow
from tessera.lineage.lineages import successors
from tessera.queue import handover as steps
from tessera.queue import queries, tasks
from tessera.queue.models import Handover, ListTasks, Progress, TaskRef
from tessera.queue.rows import TaskRow
from tessera.recall.plain_text import line
from tessera.storage.port import Transaction


def handover(tx: Transaction, runtime: Runtime, caller: Caller, ask: TaskRef) -> Handover:
    """What others pass on to whoever works on a task: the queue's instructions, notes, questions with their
    answers, how far the last attempt was, and its checkpoint.
    """
    task = tasks.known(tx, caller, ask.task_id)
    queue = tasks.queue_of(tx, task)
    grants.covers_queue(caller, queue.name)
    found = steps.of_task(tx, queue, task, steps.all_instructions(tx, queue, task.kind))
    return found if tasks.shows_brief(caller, task) else steps.without_title(found, task)


def overview(tx: Transaction, runtime: Runtime, caller: Caller, ask: ListOverview) -> Overview:
    """A page of the tasks in the queues that the caller covers, oldest first, in short: what each is called,
    its state, who works on it since when and how far that is, the last note, the open question and the last
    error.
    """
    which = ListTasks(ask.queue, ask.state, ask.kind, ask.limit, ask.after)
    rows = queries.page_of_tasks(tx, caller, which)
    page = rows[: ask.limit]
    serials = json_text([task.serial for task in page])
    told: dict[int, OverviewRow] = {row.serial: row for row in tx.all("overview_of", serials=serials)}
    about = steps.titles_of(tx, [task.serial for task in page if tasks.shows_brief(caller, task)])
    goes_on = successors(tx, page)
    lines = [
        replace(
            _line(tx, task, told[task.serial], about.get(task.serial) or task.kind),
            requeued_as=goes_on.get(task.serial),
        )
        for task in page
    ]
    return Overview(lines, page[-1].task_id if len(page) < len(rows) else None)


def _line(tx: Transaction, task: TaskRow, told: OverviewRow, title: str) -> TaskLine:
    progress = None
    if told.told_at is not None and told.fencing_token == task.fencing_token:
        progress = Progress(told.line, told.fraction, rfc3339(told.told_at), task.fencing_token)
    since = task.claimed_at if task.state == LEASED and task.claimed_at is not None else task.updated_at
    return TaskLine(
        task_id=task.task_id,
        queue=tasks.queue_of(tx, task).name,
        kind=task.kind,
        title=title,
        state=STATES[task.state],
        wait_reason=None if task.wait_reason is None else WAIT_REASONS[task.wait_reason],
        worker=task.worker or told.last_worker,
        since=rfc3339(since),
        progress=progress,
        last_note=_beginning(told.note),
        open_question=_beginning(told.question),
        question_id=told.question_id,
        last_error=_beginning(task.last_error),
    )


def _beginning(text: str | None) -> str | None:
    """The first words of a text, in one line."""
    if text is None:
        return None
    said = line(text[: 4 * OVERVIEW_CHARS_MAX])
    return said if len(said) <= OVERVIEW_CHARS_MAX else f"{said[: OVERVIEW_CHARS_MAX - 1]}…"
