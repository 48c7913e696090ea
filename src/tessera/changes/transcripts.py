"""Read the latest transcript entries of a task and of its retries, for the web UI."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from tessera.access.grants import Caller
from tessera.changes import reading
from tessera.changes.change import Change
from tessera.changes.models import Round
from tessera.core.errors import Forbidden, NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.runtime import Runtime
from tessera.queue import queries
from tessera.queue.models import AskTask, TaskRef, TaskView
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.transcripts import operations
from tessera.queue.transcripts.models import ReadTranscript, TranscriptEntry
from tessera.storage.port import Transaction

SHOWN_BYTES_MAX: Final = 200_000  # for all tasks together, since an open page is sent every few seconds
TRIES_MAX: Final = 21
_ENTRY_BYTES: Final = 200  # counted for each entry's markup


class Recent(NamedTuple):
    """The latest transcript entries of one task. `has_earlier` is True if older entries were left out.

    If the task is a change, `change` and `rounds` show which entries are the merge worker's.
    """

    task: TaskView
    entries: list[TranscriptEntry]
    has_earlier: bool
    change: Change | None
    rounds: list[Round]


def recent(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> list[Recent]:
    """Return the latest transcript entries of a task and of its earlier and later tries, oldest first."""
    row = tasks.readable_task(tx, caller, request.task_id)
    found = reading.changes_of(tx, [row]).get(row.serial)
    rounds = reading.rounds_of(tx, [found.task.serial]).get(found.task.serial, []) if found else []
    task_ids = (
        found.task_ids if found else [each.task_id for each in Lineages(tx, [row.serial]).members(row.serial)]
    )
    views = []
    for task_id in task_ids[-TRIES_MAX:] or [row.task_id]:
        with suppress(Forbidden, NotFound):  # a retry may be in a queue that the key cannot read
            views.append(queries.task(tx, runtime, caller, AskTask(task_id=task_id)))

    newest_first = []
    room = SHOWN_BYTES_MAX
    for task in reversed(views):
        serial = tasks.get_task(tx, caller, task.task_id).serial
        sizes = tx.all("last_transcript_sizes", serial=serial, limit=PAGE_MAX + 1)
        after = 0
        for size in sizes:
            room -= size.size + _ENTRY_BYTES
            if room < 0:
                after = size.position
                break
        entries = []
        if sizes and after < sizes[0].position:
            read = ReadTranscript(task.task_id, after, PAGE_MAX)
            entries = operations.transcript(tx, runtime, caller, read).entries
        newest_first.append(Recent(task, entries, after > 0, found.change if found else None, rounds))
    return newest_first[::-1]
