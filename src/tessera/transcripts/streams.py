"""Streams: the chunks that a task's steps emit, stored as entries of its transcript.

An entry of the kind `chunk` holds a JSON array of one step's chunks. An entry of the kind `reset` withdraws
everything that its step has emitted so far.

Why: docs/decisions/applications.md#streams
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import limits, text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, FAILED, STATES
from tessera.lineage.lineages import Lineages
from tessera.queue import leases, tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.transcripts import operations
from tessera.transcripts.models import (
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
from tessera.transcripts.rows import StreamRow

CHUNK, RESET, GAP = "chunk", "reset", "gap"
_CURSOR: Final = re.compile(r"([0-9]{1,16})\.([0-9]{1,6})\.(.+)")
_NUMBERED_KEY: Final = re.compile(r"(.+)\.seq\.([0-9]+)")
_CHUNKS: Final = msgspec.json.Decoder(list[Raw])


class Label(NamedTuple):
    """The parts of a stream entry's label. `key` identifies the request that stored it."""

    key: str
    step: str
    name: str

    @classmethod
    def parse(cls, label: str) -> Label:
        """Split a stored label."""
        return cls(*[*label.split(" ", 2), "", ""][:3])


class _Cursor(NamedTuple):
    """A place in a stream: an offset in one task's transcript, and a number of chunks of the next entry."""

    position: int
    chunks: int
    task_id: str

    def __str__(self) -> str:
        return f"{self.position}.{self.chunks}.{self.task_id}"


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
        leases.held(tx, caller, append.task_id, append.fencing_token, rows.get(append.task_id))[0]
        for append in request.appends
    ]
    ends = operations.ends_of(tx, held)
    new = []
    for task, append in zip(held, request.appends, strict=True):
        if not _is_repeat(append.key, Label.parse(ends[task.serial].label).key):
            entries = [_entry(append.key, part) for part in append.parts]
            new += operations.rows_after(tx, task, ends[task.serial], entries)
    runtime.reach("append_streams.read")

    operations.write(tx, new, operations.trim_points(new))
    runtime.reach("append_streams.written")
    return StreamsAppended(len(new))


def stream(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStream) -> StreamPage:
    """Read the next events of a task's stream: the chunks that its steps have emitted, and resets.

    The stream continues with the task's replacement if the task is requeued. With `follow`, the HTTP route
    sends server-sent events until the task has ended, and then an event named `end`.
    """
    return streams(tx, runtime, caller, ReadStreams([StreamCursor(request.task_id, request.after)])).pages[0]


def streams(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStreams) -> StreamPages:
    """Read the next events of several streams. If one cannot be read, the whole request fails."""
    cursors = [_cursor(each) for each in request.streams]
    named = [each.task_id for each in request.streams]
    rows = tasks.tasks_by_id(tx, sorted({*named, *(cursor.task_id for cursor in cursors)}))
    allowed: set[int] = set()
    first = [_readable(tx, caller, task_id, rows, allowed) for task_id in named]
    lineages = Lineages(tx, (task.serial for task in first if task.state in FAILED))
    current = []
    for task, cursor in zip(first, cursors, strict=True):
        # A cursor may come from a browser, and must not lead to another task's stream.
        if cursor.task_id not in rows or rows[cursor.task_id].serial not in lineages.serials(task.serial):
            raise InvalidRequest("after: this is not the id of an event of this task's stream")
        current.append(_readable(tx, caller, cursor.task_id, rows, allowed))
    places = [(task.serial, cursor.position) for task, cursor in zip(current, cursors, strict=True)]
    entries: dict[int, list[StreamRow]] = defaultdict(list)
    size = limits.TRANSCRIPT_PAGE_BYTES_MAX // len(places)
    for row in tx.all("stream_entries", places=json_text(places), size=size):
        entries[row.place].append(row)
    return StreamPages(
        [
            _page(tx, *each, entries[place], lineages)
            for place, each in enumerate(zip(current, cursors, strict=True))
        ]
    )


def _is_repeat(key: str, last_key: str) -> bool:
    """Return True if an append is stored already. A request that timed out can arrive after later ones."""
    new, last = _NUMBERED_KEY.fullmatch(key), _NUMBERED_KEY.fullmatch(last_key)
    return new[1] == last[1] and int(new[2]) <= int(last[2]) if new and last else key == last_key


def _entry(key: str, part: StreamPart) -> operations.Text:
    label = " ".join((key, part.step, part.name))[: limits.TRANSCRIPT_LABEL_CHARS_MAX]
    if part.chunks is None:
        return operations.Text(RESET, "", label, None, part.omitted_bytes)
    text_sizes.check_text_size(part.chunks, "chunks", limits.TRANSCRIPT_ENTRY_BYTES_MAX)
    try:
        msgspec.json.decode(part.chunks, type=list)
    except (msgspec.MsgspecError, RecursionError):
        raise InvalidRequest("chunks: must be the text of a JSON array") from None
    return operations.Text(CHUNK, part.chunks, label, None, part.omitted_bytes)


def _cursor(wanted: StreamCursor) -> _Cursor:
    if not wanted.after:
        return _Cursor(0, 0, wanted.task_id)
    if (found := _CURSOR.fullmatch(wanted.after)) is None:
        raise InvalidRequest("after: this is not the id of an event or the cursor of a page")
    return _Cursor(int(found[1]), int(found[2]), found[3])


def _readable(
    tx: Transaction, caller: Caller, task_id: str, rows: dict[str, TaskRow], allowed: set[int]
) -> TaskRow:
    """Return a task whose stream the caller may read. `allowed` collects the queues that were checked."""
    task = rows.get(task_id)
    if task is None or task.queue not in allowed:
        if task is None or not tasks.is_visible(tx, caller, task):
            task = tasks.get_task(tx, caller, task_id)
        grants.require_queue_access(caller, tasks.queue_of(tx, task).name)
        allowed.add(task.queue)
    if not tasks.shows_brief(caller, task):
        raise Forbidden(
            "an API key that belongs to a workspace can read a stream only while it holds the lease"
        )
    return task


def _page(
    tx: Transaction, task: TaskRow, cursor: _Cursor, rows: Sequence[StreamRow], lineages: Lineages
) -> StreamPage:
    if rows:
        return StreamPage(list(_events(cursor, rows)), str(_Cursor(rows[-1].position, 0, task.task_id)), None)
    later = next((each for each in lineages.members(task.serial) if each.serial > task.serial), None)
    if later is None:
        return StreamPage([], str(cursor), STATES[task.state] if task.state in ENDED else None)
    start = str(_Cursor(0, 0, later.task_id))
    is_from_scratch = tx.one("has_inherited_steps", serial=later.serial) is None
    return StreamPage([StreamEvent(start, RESET, None, None, NULL)] if is_from_scratch else [], start, None)


def _events(cursor: _Cursor, rows: Sequence[StreamRow]) -> Iterator[StreamEvent]:
    position, skipped, task_id = cursor
    for row in rows:
        start, (_, step, name) = row.position - row.size, Label.parse(row.label)
        if start > position:
            yield StreamEvent(str(_Cursor(start, 0, task_id)), GAP, None, None, NULL)
            skipped = 0
        end = str(_Cursor(row.position, 0, task_id))
        if row.kind == RESET:
            yield StreamEvent(end, RESET, step, name, NULL)
        chunks = _CHUNKS.decode(row.text) if row.kind == CHUNK else []
        for count, chunk in enumerate(chunks[skipped:], skipped + 1):
            event_id = end if count == len(chunks) else str(_Cursor(start, count, task_id))
            yield StreamEvent(event_id, CHUNK, step, name, chunk)
        position, skipped = row.position, 0
