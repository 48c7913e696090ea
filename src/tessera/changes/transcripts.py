"""Read the latest transcript entries of a task and of its follow-up tasks, for the web UI."""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.access.grants import Caller
from tessera.changes import lookups
from tessera.core.limits import PAGE_MAX
from tessera.core.runtime import Runtime
from tessera.queue import queries
from tessera.queue.models import AskTask, TaskRef, TaskView
from tessera.queue.state import tasks
from tessera.queue.transcripts import operations
from tessera.queue.transcripts.models import ReadTranscript, TranscriptEntry
from tessera.storage.port import Transaction

SHOWN_BYTES_MAX: Final = 200_000  # for all tasks together, since an open page is sent every few seconds
_ENTRY_BYTES: Final = 200  # counted for each entry's markup


class Recent(NamedTuple):
    """The latest transcript entries of one task. `has_earlier` is True if older entries were left out."""

    role: str
    task: TaskView
    entries: list[TranscriptEntry]
    has_earlier: bool


def recent(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> list[Recent]:
    """Return the latest transcript entries of a task and of its follow-up tasks, oldest task first.

    Follow-up tasks retry the task, merge its Git branch, or make the changes that a review requested.
    """

    def lookup(task_id: str, follow: bool) -> TaskView:
        return queries.task(tx, runtime, caller, AskTask(task_id=task_id, follow=follow))

    newest_first = []
    room = SHOWN_BYTES_MAX
    for role, task in reversed(lookups.steps_of(lookup, request.task_id)):
        serial = tasks.get_task(tx, caller, task.task_id).serial
        sizes = tx.all("last_transcript_sizes", serial=serial, limit=PAGE_MAX + 1)
        after = 0
        for row in sizes:
            room -= row.size + _ENTRY_BYTES
            if room < 0:
                after = row.position
                break
        entries = []
        if sizes and after < sizes[0].position:
            read = ReadTranscript(task.task_id, after, PAGE_MAX)
            entries = operations.transcript(tx, runtime, caller, read).entries
        newest_first.append(Recent(role, task, entries, has_earlier=after > 0))
    return newest_first[::-1]
