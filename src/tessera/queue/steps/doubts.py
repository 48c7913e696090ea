"""List, summarize and dismiss doubts: warnings that a durable task's replay may have been inexact.

A durable task continues by *replay*: its function runs again, and recorded steps return their stored results.
The worker records a doubt as an internal step, for example if it kept a result despite a difference. A doubt
is *open* until a person dismisses it. A task's *serial* is its row number.

Why: docs/decisions/replay.md#stops
"""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from hashlib import sha256
from types import SimpleNamespace
from typing import Final

import msgspec

from tessera.access.grants import Caller, require_admin, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX, PAGE_DEFAULT
from tessera.core.models import Nothing
from tessera.core.names import DOUBT_PREFIX
from tessera.core.paging import page_of
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.timestamps import parse_time, rfc3339
from tessera.queue.lifecycle import handover
from tessera.queue.state import tasks
from tessera.queue.steps.models import (
    DismissDoubts,
    DismissedDoubts,
    Doubt,
    DoubtedTask,
    DoubtedTasks,
    DoubtGroup,
    DoubtGroups,
    Doubts,
    ListDoubtedTasks,
    ListDoubts,
)
from tessera.queue.steps.rows import DoubtCount, OpenDoubt
from tessera.storage.port import Transaction

TASKS_COUNTED_MAX: Final = 10_000


def doubts(tx: Transaction, runtime: Runtime, caller: Caller, request: ListDoubts) -> Doubts:
    """List the steps that kept a result despite a difference, or whose changes or costs may be lost."""
    serial = tasks.task_with_readable_steps(tx, caller, request.task_id).serial
    last = DOUBT_PREFIX + chr(sys.maxunicode)
    rows = tx.all("doubts_of", serial=serial, first=DOUBT_PREFIX, last=last, limit=PAGE_DEFAULT + 1)
    listed = [Doubt(row.name, str(msgspec.json.decode(row.output)), rfc3339(row.recorded_at)) for row in rows]
    return Doubts(listed[:PAGE_DEFAULT], more=len(listed) > PAGE_DEFAULT)


def doubt_groups(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> DoubtGroups:
    """Count the tasks with doubts that have not been dismissed, grouped by cause.

    A cause is one problem in one kind of task. A retried task counts once.
    """
    serials, after = _doubted(tx, caller, None, TASKS_COUNTED_MAX)
    causes: defaultdict[str, list[DoubtCount]] = defaultdict(list)
    for row in tx.all("count_open_doubts", serials=json_text(serials)) if serials else ():
        causes[_cause(row)].append(row)
    groups = [_group(cause, rows) for cause, rows in causes.items()]
    groups.sort(key=lambda group: (-group.count, group.cause))
    return DoubtGroups(groups[:PAGE_DEFAULT], len(serials), after is not None or len(groups) > PAGE_DEFAULT)


def doubted_tasks(
    tx: Transaction, runtime: Runtime, caller: Caller, request: ListDoubtedTasks
) -> DoubtedTasks:
    """List the tasks with doubts that have not been dismissed, newest first.

    With `cause`, a page may be short or empty although another follows.
    """
    serials, after = _doubted(tx, caller, request.after, request.limit)
    doubts = _open_doubts(tx, serials, request.cause)
    titles = handover.titles_of(tx, list(doubts))
    listed = [
        DoubtedTask(
            task_id=task.task_id,
            queue=tasks.queue_of(tx, task).name,
            title=titles.get(serial) or task.kind,
            state=STATES[task.state],
            doubts=[_text(doubt.output) for doubt in doubts[serial]],
        )
        for serial, task in sorted(tasks.numbered(tx, doubts).items(), reverse=True)
    ]
    return DoubtedTasks(listed, after)


def dismiss_doubts(
    tx: Transaction, runtime: Runtime, caller: Caller, request: DismissDoubts
) -> DismissedDoubts:
    """Mark the doubts of some tasks as needing no attention. Each task still lists its own.

    Tasks that do not exist, or that the caller may not change, are skipped.
    """
    require_admin(caller)
    ids = {
        task.serial: task.task_id
        for task in tasks.tasks_by_id(tx, request.task_ids).values()
        if sees_queue(caller, tasks.queue_of(tx, task).name)
        and (caller.kinds is None or task.kind in caller.kinds)
        and caller.workspace_id is None
    }
    until = parse_time(request.until, "until")
    open_doubts = (row for rows in _open_doubts(tx, list(ids), request.cause).values() for row in rows)
    doubts = [row for row in open_doubts if until is None or row.recorded_at <= until]
    runtime.crash_point("dismiss_doubts.read")

    tx.save_any("dismiss_doubt", [SimpleNamespace(serial=row.serial, number=row.number) for row in doubts])
    runtime.crash_point("dismiss_doubts.written")
    return DismissedDoubts(sorted({ids[row.serial] for row in doubts}))


def _doubted(tx: Transaction, caller: Caller, after: int | None, limit: int) -> tuple[list[int], int | None]:
    """Return a page of the serials of tasks with open doubts, and the cursor of the next page."""
    if caller.workspace_id is not None:  # it may read steps only under a lease
        return [], None
    queues = tasks.accessible_queue_filter(tx, caller)
    rows = tx.all("doubted_page", queues=queues, before=after or INTEGER_MAX, limit=limit + 1)
    page, cursor = page_of(rows, limit, "value")
    return [row.value for row in page], cursor


def _open_doubts(tx: Transaction, serials: list[int], cause: str | None) -> dict[int, list[OpenDoubt]]:
    by_serial: defaultdict[int, list[OpenDoubt]] = defaultdict(list)
    for row in tx.all("open_doubts_of", serials=json_text(serials)) if serials else ():
        if cause is None or cause == _cause(row):
            by_serial[row.serial].append(row)
    return by_serial


def _group(cause: str, rows: list[DoubtCount]) -> DoubtGroup:
    queues = Counter({row.queue: row.tasks for row in rows})
    last = max(rows, key=lambda row: row.last_at)
    return DoubtGroup(
        cause=cause,
        kind=last.kind,
        text=_text(last.output),
        count=queues.total(),
        queues=dict(queues.most_common()),
        task_id=last.task_id,
        last_at=rfc3339(last.last_at),
    )


def _cause(row: DoubtCount | OpenDoubt) -> str:
    """Return a short id for one problem in one kind of task."""
    return sha256(f"{row.kind} {row.problem}".encode()).hexdigest()[:12]


def _text(output: str) -> str:
    return redact(str(msgspec.json.decode(output)))
