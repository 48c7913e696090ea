"""Append to and read streams: the chunks that the steps of a task and of its descendants emit.

A *chunk* is a JSON value, such as some of a model's tokens, and a *reset* withdraws a step's earlier chunks.
Both are stored as entries of the task's transcript, where a *link* stands for an entry of a descendant (see
`stream_format.py`). A task's *lineage* is the chain of its retries, which one stream follows.

Why: docs/decisions/applications.md#streams
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from tessera.access.grants import Caller, require_queue_access, sees_queue
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, FAILED, STATES
from tessera.core.text import text_sizes
from tessera.queue.lifecycle import leases
from tessera.queue.rows import Member, TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.transcripts.models import (
    AppendStreams,
    ReadStream,
    ReadStreams,
    StreamCursor,
    StreamEvent,
    StreamPage,
    StreamPages,
    StreamPart,
    StreamsAppended,
)
from tessera.queue.transcripts.operations import Appender
from tessera.queue.transcripts.rows import StreamRow
from tessera.queue.transcripts.stream_format import (
    CHUNK,
    LATEST,
    RESET,
    Cursor,
    Label,
    Link,
    Mark,
    Place,
    Text,
)
from tessera.storage.port import Transaction

_NUMBERED_KEY: Final = re.compile(r"(.+)\.seq\.([0-9]+)")
GAP = "gap"
STEP_END = "step_end"
_STATES: Final = {Mark.DONE: Raw(b'"done"'), Mark.STOPPED: Raw(b'"stopped"')}
_CHUNKS: Final = msgspec.json.Decoder(list[Raw])
# By a link's label, the id of the task that it leads to and the entry. The entry is None if it was removed.
Targets = Mapping[str, tuple[str | None, StreamRow | None]]


def append_streams(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AppendStreams
) -> StreamsAppended:
    """Append chunks and resets to the streams of leased tasks, atomically.

    An append with the same `key` as the task's previous one is ignored, so a repeated request adds nothing.
    A key of the form `WRITER.seq.NUMBER` is also ignored after the same writer's key with a higher number.
    """
    if len({append.task_id for append in request.appends}) < len(request.appends):
        raise InvalidRequest("appends: two appends are for the same task")
    rows = tasks.tasks_by_id(tx, [append.task_id for append in request.appends])
    held = [
        leases.require_held(tx, caller, append.task_id, append.fencing_token, rows.get(append.task_id))[0]
        for append in request.appends
    ]
    appender = Appender(tx, held)
    stored = 0
    for task, append in zip(held, request.appends, strict=True):
        if not _is_repeat(append.key, appender.last_key(task.serial)):
            appender.add(task, [_entry(append.key, part) for part in append.parts])
            stored += len(append.parts)
    runtime.crash_point("append_streams.read")

    appender.write()
    runtime.crash_point("append_streams.written")
    return StreamsAppended(stored)


def stream(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStream) -> StreamPage:
    """Read the next events of a task's stream: the chunks that its steps have emitted, and resets.

    The stream continues with the task's replacement if the task is requeued. With `follow`, the HTTP route
    sends server-sent events until the task has ended, and then an event named `end`.
    """
    return streams(tx, runtime, caller, ReadStreams([request])).pages[0]


def streams(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStreams) -> StreamPages:
    """Read the next events of several streams. If one cannot be read, the whole request fails."""
    cursors = [
        Cursor.parse(wanted.after) if wanted.after and wanted.after != LATEST else Cursor(wanted.task_id)
        for wanted in request.streams
    ]
    named = [wanted.task_id for wanted in request.streams]
    rows = tasks.tasks_by_id(tx, sorted({*named, *(cursor.task_id for cursor in cursors)}))
    checked_queues: set[int] = set()
    stream_tasks = [_readable(tx, caller, task_id, rows, checked_queues) for task_id in named]
    for index, task in enumerate(stream_tasks):
        stream_tasks[index] = survivor = tasks.readable_survivor(tx, caller, task)
        rows[survivor.task_id] = survivor
        if survivor is not task and cursors[index].task_id == task.task_id:
            cursors[index] = Cursor(survivor.task_id)
    lineages = Lineages(tx, (task.serial for task in stream_tasks if task.state in FAILED))
    readers = []
    for wanted, task, cursor in zip(request.streams, stream_tasks, cursors, strict=True):
        # A cursor may come from a browser, and must not lead to another task's stream.
        if cursor.task_id not in rows or rows[cursor.task_id].serial not in lineages.serials(task.serial):
            raise InvalidRequest("after: this is not the id of an event of this task's stream")
        start = _latest_reply(tx, task, lineages) if wanted.after == LATEST else cursor
        readers.append(_Reader(wanted, start, _readable(tx, caller, start.task_id, rows, checked_queues)))
    _read_entries(tx, readers)
    targets = _follow_links(
        tx, caller, (row for reader in readers if reader.wanted.children for row in reader.rows)
    )
    return StreamPages([_page(tx, reader, targets, lineages) for reader in readers])


def _is_repeat(key: str, last_key: str) -> bool:
    """Return True if an append is stored already. A request that timed out can arrive after later ones."""
    new = _NUMBERED_KEY.fullmatch(key)
    last = _NUMBERED_KEY.fullmatch(last_key)
    if new and last:  # the groups are the writer and the number
        return new[1] == last[1] and int(new[2]) <= int(last[2])
    return key == last_key


def _entry(key: str, part: StreamPart) -> Text:
    label = " ".join((key, part.step, part.name))
    if part.chunks is None:
        return Text(RESET, "", label, None, part.omitted_bytes)
    text_sizes.check_text_size(part.chunks, "chunks", limits.TRANSCRIPT_ENTRY_BYTES_MAX)
    try:
        msgspec.json.decode(part.chunks, type=list)
    except (msgspec.MsgspecError, RecursionError):
        raise InvalidRequest("chunks: must be the text of a JSON array") from None
    return Text(CHUNK, part.chunks, label, None, part.omitted_bytes)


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
        task.task_id: lineages.original_id(task)
        for task in linked.values()
        if tasks.is_visible(tx, caller, task)
        and sees_queue(caller, tasks.queue_of(tx, task).name)
        and tasks.shows_brief(caller, task)
    }
    readable = {label: link for label, link in links.items() if link.task_id in original_ids}
    places = [(linked[link.task_id].serial, link.position) for link in readable.values()]
    entries = {row.place: row for row in tx.all("linked_entries", places=json_text(places))}
    removed = {label: (None, None) for label, link in links.items() if link.task_id not in linked}
    resolved = {
        label: (original_ids[link.task_id], entries.get(index))
        for index, (label, link) in enumerate(readable.items())
    }
    return removed | resolved


def _page(tx: Transaction, reader: _Reader, targets: Targets, lineages: Lineages) -> StreamPage:
    """Return a reader's next events. At the end of a requeued task, lead on to its replacement."""
    wanted = reader.wanted
    cursor = reader.cursor
    task = reader.task
    if cursor.offset < reader.end:
        events = _events_of(wanted, cursor, reader.rows, targets) if reader.rows else []
        cursor = Cursor(task.task_id, (reader.rows[-1].position if reader.rows else cursor.offset, 0))
        if events or cursor.offset < reader.end:
            return StreamPage(events, str(cursor), None)
    elif not reader.end and cursor != Cursor(task.task_id) and (wanted.children or wanted.compact):
        return _restart(wanted, task.task_id, GAP)  # retention has removed the transcript
    successor = next(
        (member for member in lineages.members(task.serial) if member.serial > task.serial), None
    )
    if successor is None:
        return StreamPage([], str(cursor), STATES[task.state] if task.state in ENDED else None)
    is_kept = tx.one("has_inherited", serial=successor.serial, children=int(wanted.children)).value
    return _restart(wanted, successor.task_id, None if is_kept else RESET)


def _restart(wanted: StreamCursor, task_id: str, event_type: str | None) -> StreamPage:
    """Return a page that leads to the beginning of a task's transcript."""
    start = str(Cursor(task_id))
    events = [StreamEvent(start, event_type, None, None, NULL, wanted.task_id)] if event_type else []
    return StreamPage(events, start, None)


class _Event(NamedTuple):
    """The fields of a `StreamEvent`, with the place just behind it instead of its id."""

    place: Place
    type: str
    step: str | None = None
    name: str | None = None
    data: Raw = NULL
    task_id: str | None = None


def _events_of(
    wanted: StreamCursor, cursor: Cursor, rows: Sequence[StreamRow], targets: Targets
) -> list[StreamEvent]:
    """Return the events that follow `cursor` in `rows`. Links that are not in `targets` are skipped."""
    events = [
        event
        for event in _stored_events(wanted, cursor.offset, rows, targets)
        if event.place > cursor.place and (wanted.compact or event.type != STEP_END)
    ]
    if not (wanted.compact or cursor.page_end):
        return [StreamEvent(str(Cursor(cursor.task_id, event.place)), *event[1:]) for event in events]
    page = cursor.task_id, cursor.place, rows[-1].position
    unseen = (event for event in _joined(events) if event.place > cursor.seen)
    return [StreamEvent(str(Cursor(*page, event.place)), *event[1:]) for event in unseen]


def _stored_events(
    wanted: StreamCursor, offset: int, rows: Sequence[StreamRow], targets: Targets
) -> Iterator[_Event]:
    missing: set[str | None] = set()  # the tasks whose latest event is a gap
    for row in rows:
        is_link = row.is_link
        start = row.position - row.size
        if start > offset and (wanted.children or not is_link):
            yield _Event((start, 0), GAP, task_id=wanted.task_id)
        offset = row.position
        if not is_link:
            yield from _events_of_entry(row, row, wanted.task_id)
        elif wanted.children and row.label in targets:
            task_id, target = targets[row.label]
            if target is not None:
                missing.discard(task_id)
                yield from _events_of_entry(row, target, task_id)
            elif task_id not in missing:
                missing.add(task_id)
                yield _Event((offset, 0), GAP, task_id=task_id)


def _events_of_entry(row: StreamRow, entry: StreamRow, task_id: str | None) -> Iterator[_Event]:
    """Yield an entry's events at the place of `row`, which is the entry itself or a link to it."""
    end = (row.position, 0)
    _, step, name = Label.parse(entry.label)
    if entry.kind == RESET or row.mark == Mark.WITHDRAWAL:
        yield _Event(end, RESET, step, name, NULL, task_id)
    elif entry.mark in _STATES:
        yield _Event(end, STEP_END, step, name.partition(" ")[2], _STATES[entry.mark], task_id)
    elif entry.kind == CHUNK:
        chunks = _CHUNKS.decode(entry.text)
        for count, chunk in enumerate(chunks, 1):
            place = end if count == len(chunks) else (row.position - row.size, count)
            yield _Event(place, CHUNK, step, name, chunk, task_id)


def _joined(events: Iterable[_Event]) -> Iterator[_Event]:
    """Join the consecutive strings of each step, at the place of the first."""
    runs: list[list[_Event]] = []
    open_runs: dict[str | None, dict[str | None, list[_Event]]] = {}  # by task and step
    for event in events:
        of_task = open_runs.setdefault(event.task_id, {})
        run = of_task.pop(event.step, [])
        is_text = event.type == CHUNK and bytes(event.data).startswith(b'"')
        if not (run and is_text):
            run = []
            runs.append(run)
        run.append(event)
        if is_text:
            of_task[event.step] = run
        elif event.type == GAP:
            of_task.clear()
    for run in runs:
        text = b"".join(bytes(event.data)[1:-1] for event in run)
        yield run[0]._replace(data=Raw(b'"%s"' % text)) if len(run) > 1 else run[0]
