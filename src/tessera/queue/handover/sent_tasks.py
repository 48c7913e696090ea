"""The operations with which a sender follows its tasks, until it has read how they ended.

Why: docs/decisions/limits.md#a-recipient-is-a-hidden-resource
"""

from __future__ import annotations

from tessera.access.grants import Caller, require_task_access
from tessera.core.canonical_json import json_text
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DONE, ENDED, READY, STATES
from tessera.core.task_addresses import SENDER
from tessera.core.text import label_text
from tessera.core.times.timestamps import rfc3339
from tessera.queue.handover.models import ListSentTasks, MarkedSentTasks, MarkSentTasks, SentTask, SentTasks
from tessera.queue.handover.rows import FamilyQuestion, OverviewRow
from tessera.queue.leasing import handover as task_handover
from tessera.queue.rows import TaskRow
from tessera.queue.state import sent_lists, tasks
from tessera.queue.waits.reasons import wait_reasons
from tessera.storage.port import Transaction


def sent_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: ListSentTasks) -> SentTasks:
    """List the tasks whose ending their sender has not read yet, oldest first.

    The list includes unfinished tasks, and covers the queues and kinds that the caller can access. A requeued
    task is replaced by its successor.
    """
    access = {
        "queues": tasks.all_covered(tx, caller),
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
    found = tasks.tasks_by_id(tx, request.task_ids).values()
    visible = [task for task in found if tasks.is_visible(tx, caller, task)]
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
    runtime.reach("mark_sent_tasks.read")

    sent_lists.remove_from_sent_lists(tx, [task.serial for task in changed])
    if request.unread:
        sent_lists.add_to_sent_lists(tx, dict.fromkeys(task_ids, request.sender))
        for queue in sorted({task.queue for task in changed if task.state == READY}):
            tx.ready(queue)  # the former sender may be waiting in a claim
    runtime.reach("mark_sent_tasks.written")
    return MarkedSentTasks(task_ids)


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
    asked: dict[int, OverviewRow | FamilyQuestion] = dict(details)
    if parents := [serial for serial in serials if waits.get(serial) == "children"]:
        found = tx.all("family_questions", serials=json_text(parents), now=tx.now, **access)
        asked |= {row.serial: row for row in found}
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
            question_id=None if task.state in ENDED else asked[serial].question_id,
            question=None if task.state in ENDED else asked[serial].question,
            reason=_reason(task),
        )
        for serial, task in sorted(rows.items())
    ]


def _reason(task: TaskRow) -> str | None:
    if task.state == DONE:
        return None
    return task.cancel_reason if task.state == CANCELLED else task.last_error
