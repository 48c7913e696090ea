"""Move committed tasks from the inbox to their queues, in order.

A task that cannot be enqueued is replaced by a *substitute*: the same call, which never starts. A second pass
fails or cancels the substitute, so that the problem appears wherever users look for the task.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import takewhile
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import OWNER
from tessera.core.limits import BATCH_BYTES_MAX
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.states import READY
from tessera.queue.creating import enqueue
from tessera.queue.finishing import cancel, endings, failures
from tessera.queue.inbox import prerequisites, review
from tessera.queue.inbox.review import CANCEL, ENQUEUE
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.state import tasks
from tessera.storage.port import Overdue, Transaction

log = get_logger("tessera.storage")

_PAGE_ROWS: Final = 250
_TREATMENT: Final = attrgetter("action", "key_id")


def deliver(tx: Transaction, runtime: Runtime, last: int) -> None:
    """Deliver the rows up to the number `last`. A busy application may never stop adding later ones."""
    first = tx.one("inbox_start").value
    if first is not None and first <= last:
        raise Overdue(_deliver_page)


def _deliver_page(tx: Transaction, runtime: Runtime) -> int:
    page: list[InboxRow] = tx.all("inbox_page", limit=_PAGE_ROWS, bytes=BATCH_BYTES_MAX)
    rows = list(takewhile(lambda row: _TREATMENT(row) == _TREATMENT(page[0]), page))
    if not rows:  # another process was faster
        return 0
    if rows[0].action != ENQUEUE:
        _end_substitutes(tx, runtime, rows)
    elif not prerequisites._create_prerequisite(tx, runtime, rows):
        _enqueue(tx, runtime, rows)
    runtime.reach("settle.written")
    return len(rows)


def _enqueue(tx: Transaction, runtime: Runtime, rows: Sequence[InboxRow]) -> None:
    planned, rejected = review._plan_tasks(tx, runtime, rows)
    runtime.reach("settle.read")

    enqueue.add(tx, replace(OWNER, key_id=rows[0].key_id), planned)
    tx.save_all("remove_inbox_row", [row for row in rows if row.number not in rejected])
    for row in rejected.values():
        tx.save("save_inbox_row", row)
        if row.action is None:
            message = "task %s stays in the table `inbox` and will not run: %s"
            tx.after_commit(partial(log.error, message, row.task_id, row.problem))


def _end_substitutes(tx: Transaction, runtime: Runtime, rows: Sequence[InboxRow]) -> None:
    named = tasks.named(tx, (row.task_id for row in rows))
    held = tasks.numbered(tx, (task.serial for task in named.values() if task.state == READY))
    substitutes = [replace(task, not_before=None) for task in held.values()]
    problems = {row.task_id: str(row.problem) for row in rows}
    if rows[0].action == CANCEL:
        cancellation = cancel.plan_cancellation(tx, substitutes)
        runtime.reach("settle.read")
        cancel.write_cancellation(tx, replace(cancellation, reasons=problems), "", rows[0].key_id)
    else:
        failed = [failures.unreadable(tx, task, problems[task.task_id]) for task in substitutes]
        ended = endings.plan(tx, [failure.after for failure in failed])
        runtime.reach("settle.read")
        for failure in failed:
            failures.write(tx, failure, rows[0].key_id, unreadable=True)
        endings.write(tx, ended)
    tx.save_all("remove_inbox_row", rows)
