"""The operations that read streams: the chunks that the steps of a task and of its descendants emit.

Why: docs/decisions/applications.md#streams
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from tessera.access.grants import Caller, require_queue_access, sees_queue
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, FAILED, STATES
from tessera.queue.rows import Member, TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.transcripts.entries import RESET, Link
from tessera.queue.transcripts.events import GAP, Targets, events_of
from tessera.queue.transcripts.models import (
    ReadStream,
    ReadStreams,
    StreamCursor,
    StreamEvent,
    StreamPage,
    StreamPages,
)
from tessera.queue.transcripts.rows import StreamRow
from tessera.queue.transcripts.stream_format import LATEST, Cursor
from tessera.storage.port import Transaction


def stream(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStream) -> StreamPage:
    """Read the next events of a task's stream: the chunks that its steps have emitted, and resets.

    The stream continues with the task's replacement if the task is requeued. With `follow`, the HTTP route
    sends server-sent events until the task has ended, and then an event named `end`.
    """
    return streams(tx, runtime, caller, ReadStreams([request])).pages[0]


def streams(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStreams) -> StreamPages:
    """Read the next events of several streams. If one cannot be read, the whole request fails."""
    cursors = [
        Cursor.parse(each.after) if each.after and each.after != LATEST else Cursor(each.task_id)
        for each in request.streams
    ]
    named = [each.task_id for each in request.streams]
    rows = tasks.tasks_by_id(tx, sorted({*named, *(cursor.task_id for cursor in cursors)}))
    allowed: set[int] = set()
    first = [_readable(tx, caller, task_id, rows, allowed) for task_id in named]
    for index, task in enumerate(first):
        first[index] = survivor = tasks.readable_survivor(tx, caller, task)
        rows[survivor.task_id] = survivor
        if survivor is not task and cursors[index].task_id == task.task_id:
            cursors[index] = Cursor(survivor.task_id)
    lineages = Lineages(tx, (task.serial for task in first if task.state in FAILED))
    readers = []
    for wanted, task, cursor in zip(request.streams, first, cursors, strict=True):
        # A cursor may come from a browser, and must not lead to another task's stream.
        if cursor.task_id not in rows or rows[cursor.task_id].serial not in lineages.serials(task.serial):
            raise InvalidRequest("after: this is not the id of an event of this task's stream")
        start = _latest_reply(tx, task, lineages) if wanted.after == LATEST else cursor
        readers.append(_Reader(wanted, start, _readable(tx, caller, start.task_id, rows, allowed)))
    _read_entries(tx, readers)
    targets = _follow_links(
        tx, caller, (row for each in readers if each.wanted.children for row in each.rows)
    )
    return StreamPages([_page(tx, reader, targets, lineages) for reader in readers])


class _Reader(msgspec.Struct):
    """One stream of a request. `task` is the cursor's task, and `end` is where its transcript ends."""

    wanted: StreamCursor
    cursor: Cursor
    task: TaskRow
    end: int = 0
    rows: list[StreamRow] = []


def _readable(
    tx: Transaction, caller: Caller, task_id: str, rows: dict[str, TaskRow], allowed: set[int]
) -> TaskRow:
    """Return a task whose stream the caller may read. `allowed` collects the queues that were checked."""
    task = rows.get(task_id)
    if task is None or task.queue not in allowed:
        if task is None or not tasks.is_visible(tx, caller, task):
            task = tasks.get_task(tx, caller, task_id)
        require_queue_access(caller, tasks.queue_of(tx, task).name)
        allowed.add(task.queue)
    if not tasks.shows_brief(caller, task):
        raise Forbidden(
            "an API key that belongs to a workspace can read a stream only while it holds the lease"
        )
    return task


def _latest_reply(tx: Transaction, task: TaskRow, lineages: Lineages) -> Cursor:
    """Return the place of the last received message that is followed by anything, or else the beginning."""
    members: Sequence[Member | TaskRow] = lineages.members(task.serial)
    for member in reversed(members or [task]):
        if member.serial >= task.serial and (mark := tx.one("latest_reply", serial=member.serial)):
            return Cursor(member.task_id, (mark.value, 0))
    return Cursor(task.task_id)


def _read_entries(tx: Transaction, readers: Sequence[_Reader]) -> None:
    """Give each reader its next entries. Those that are behind share the size of one page."""
    serials = json_text(sorted({reader.task.serial for reader in readers}))
    ends = {end.serial: end.position for end in tx.all("transcript_ends", serials=serials)}
    for reader in readers:
        reader.end = ends.get(reader.task.serial, 0)
    behind = [reader for reader in readers if reader.cursor.offset < reader.end]
    places = []
    for reader in behind:
        page_end = reader.cursor.page_end
        offset = reader.cursor.offset
        size = limits.TRANSCRIPT_PAGE_BYTES_MAX // (1 if page_end else len(behind))
        places.append((reader.task.serial, offset, page_end or reader.end, size, int(reader.wanted.children)))
    for row in tx.all("stream_entries", places=json_text(places)) if places else ():
        behind[row.place].rows.append(row)


def _follow_links(tx: Transaction, caller: Caller, rows: Iterable[StreamRow]) -> Targets:
    """Follow the links among `rows`, except those to tasks that the caller may not read."""
    links = {row.label: Link.parse(row.label) for row in rows if row.is_link}
    if not links:
        return {}
    linked = tasks.tasks_by_id(tx, sorted({link.task_id for link in links.values()}))
    lineages = Lineages(tx, (task.serial for task in linked.values() if task.requeued_from))
    # Events name a requeued task by the id that it had first.
    original_ids = {
        task.task_id: next((each.task_id for each in lineages.members(task.serial)), task.task_id)
        for task in linked.values()
        if tasks.is_visible(tx, caller, task)
        and sees_queue(caller, tasks.queue_of(tx, task).name)
        and tasks.shows_brief(caller, task)
    }
    readable = {label: link for label, link in links.items() if link.task_id in original_ids}
    places = [(linked[link.task_id].serial, link.position) for link in readable.values()]
    entries = {row.place: row for row in tx.all("linked_entries", places=json_text(places))}
    removed = {label: (None, None) for label, link in links.items() if link.task_id not in linked}
    found = {
        label: (original_ids[link.task_id], entries.get(index))
        for index, (label, link) in enumerate(readable.items())
    }
    return removed | found


def _page(tx: Transaction, reader: _Reader, targets: Targets, lineages: Lineages) -> StreamPage:
    """Return a reader's next events. At the end of a requeued task, lead on to its replacement."""
    wanted = reader.wanted
    cursor = reader.cursor
    task = reader.task
    if cursor.offset < reader.end:
        events = events_of(wanted, cursor, reader.rows, targets) if reader.rows else []
        cursor = Cursor(task.task_id, (reader.rows[-1].position if reader.rows else cursor.offset, 0))
        if events or cursor.offset < reader.end:
            return StreamPage(events, str(cursor), None)
    elif not reader.end and cursor != Cursor(task.task_id) and (wanted.children or wanted.compact):
        return _restart(wanted, task.task_id, GAP)  # retention has removed the transcript
    later = next((each for each in lineages.members(task.serial) if each.serial > task.serial), None)
    if later is None:
        return StreamPage([], str(cursor), STATES[task.state] if task.state in ENDED else None)
    is_kept = tx.one("has_inherited", serial=later.serial, children=int(wanted.children)).value
    return _restart(wanted, later.task_id, None if is_kept else RESET)


def _restart(wanted: StreamCursor, task_id: str, event_type: str | None) -> StreamPage:
    """Return a page that leads to the beginning of a task's transcript."""
    start = str(Cursor(task_id))
    events = [StreamEvent(start, event_type, None, None, NULL, wanted.task_id)] if event_type else []
    return StreamPage(events, start, None)
