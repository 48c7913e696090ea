"""Turn a page of transcript entries into the events of a stream."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from tessera.core.models import NULL
from tessera.queue.transcripts.entries import CHUNK, RESET, Label, Mark
from tessera.queue.transcripts.models import StreamCursor, StreamEvent
from tessera.queue.transcripts.rows import StreamRow
from tessera.queue.transcripts.stream_format import Cursor, Place

GAP = "gap"
STEP_END = "step_end"
_STATES: Final = {Mark.DONE: Raw(b'"done"'), Mark.STOPPED: Raw(b'"stopped"')}
_CHUNKS: Final = msgspec.json.Decoder(list[Raw])

# By a link's label, the id of the task that it leads to and the entry. The entry is None if it was removed.
Targets = Mapping[str, tuple[str | None, StreamRow | None]]


class _Event(NamedTuple):
    """The fields of a `StreamEvent`, with the place just behind it instead of its id."""

    place: Place
    type: str
    step: str | None = None
    name: str | None = None
    data: Raw = NULL
    task_id: str | None = None


def events_of(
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
    (_, step, name) = Label.parse(entry.label)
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
