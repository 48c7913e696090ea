"""Append to a task's transcript, and read it.

A *transcript* is the log of what a task's worker or agent did. It also stores the task's *stream*: the chunks
that its steps send to readers while they run. A stream includes those of the task's descendants, through
*marks* that link to their entries (see `stream_format.py`). An entry's `position` is the byte offset at which
it ends.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import astuple

from tessera.access.grants import Caller
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import handover, leases
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages, tasks
from tessera.queue.transcripts.models import (
    AppendTranscript,
    ReadTranscript,
    Transcript,
    TranscriptAppended,
    TranscriptEntry,
)
from tessera.queue.transcripts.rows import Relative, TranscriptEnd, TranscriptRow
from tessera.queue.transcripts.stream_format import CHUNK, RESET, Label, Mark, Text
from tessera.storage.port import Transaction

# How much of a message is copied into one entry. It leaves room for JSON's escapes.
_COPIED_CHARS_MAX: Final = limits.TRANSCRIPT_ENTRY_BYTES_MAX // 8
STREAM_HEAD_BYTES: Final = 16 << 20  # kept from the beginning of a stream: about 20 minutes of tokens
_KEY_CHARS_MAX: Final = 40
_MARK_BYTES: Final = 64  # a link also counts its target's size, so that sizes limit a page with its targets


def append_transcript(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AppendTranscript
) -> TranscriptAppended:
    """Append entries to the transcript of the attempt that holds the lease.

    Entries are numbered consecutively from `first_number`. A number that is already stored is skipped, so a
    repeated request adds nothing. Only the first and last MiB of each attempt's transcript are kept.
    """
    for index, entry in enumerate(request.entries):
        text_sizes.check_text_size(entry.text, f"entries[{index}].text", limits.TRANSCRIPT_ENTRY_BYTES_MAX)
    task, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    workflow = _calling_workflow(tx, task, request)
    appender = Appender(tx, [task, workflow] if workflow else [task], is_stream=workflow is not None)
    number = appender.count(task) + 1
    if request.first_number > number:
        raise InvalidRequest(
            f"first_number: would leave a gap in the transcript; the next entry must have the number {number}"
        )
    new = [Text(*astuple(entry)) for entry in request.entries[number - request.first_number :]]
    appender.add(task, new)
    if workflow:
        appender.add(workflow, _as_chunks(tx, task, appender.last_key(workflow.serial), new))
    runtime.crash_point("append_transcript.read")

    appender.write()
    runtime.crash_point("append_transcript.written")
    return TranscriptAppended(task.attempts, appender.count(task))


def _calling_workflow(tx: Transaction, task: TaskRow, request: AppendTranscript) -> TaskRow | None:
    """Return the workflow that called a coding agent, if the request has messages for its stream."""
    is_called = task.parent and task.kind in (CALL_KIND, LANDING_KIND)
    if not (is_called and any(entry.kind == "message" for entry in request.entries)):
        return None
    workflow = lineages.current(tx, tx.one("task_numbered", serial=task.parent))
    return None if workflow.kind == CALL_KIND else workflow


def _as_chunks(tx: Transaction, task: TaskRow, key: str, entries: Sequence[Text]) -> list[Text]:
    """Convert a coding agent's messages to the chunks of one step."""
    title = handover.titles_of(tx, [task.serial]).get(task.serial) or ""
    step = hashlib.sha256(task.task_id.encode()).hexdigest()[:12]
    size = _COPIED_CHARS_MAX
    texts = (entry.text for entry in entries if entry.kind == "message")
    parts = (text[start : start + size] for text in texts for start in range(0, len(text), size))
    return [Text(CHUNK, json_text([part]), f"{key} {step} {title}") for part in parts]


def transcript(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadTranscript) -> Transcript:
    """Return a page of a task's transcript, which covers all of its attempts, oldest first.

    A page ends after about 512 KiB of text. A caller who may not see the task's input gets no entries.
    """
    task = tasks.readable_task(tx, caller, request.task_id)
    if not tasks.shows_brief(caller, task):
        return Transcript([], request.after, more=False)
    sizes = tx.all("transcript_sizes", serial=task.serial, after=request.after, limit=request.limit + 1)
    count = text_sizes.fitting((row.size for row in sizes[: request.limit]), limits.TRANSCRIPT_PAGE_BYTES_MAX)
    entries = []
    cursor = request.after
    if count:
        last = sizes[count - 1].position
        for row in tx.all("transcript_between", serial=task.serial, after=cursor, last=last):
            omitted = max(0, row.position - row.size - cursor)
            cursor = row.position
            at = rfc3339(row.at)
            entries.append(
                TranscriptEntry(
                    cursor, row.attempt, at, row.kind, row.label, row.text, row.exit_code, omitted
                )
            )
    return Transcript(entries, cursor, more=count < len(sizes))


class Appender:
    """The new entries of one transaction. Only `write` changes the store."""

    def __init__(self, tx: Transaction, tasks: Sequence[TaskRow], *, is_stream: bool = True) -> None:
        """Prepare to append to the transcripts of `tasks`. Only a stream involves their ancestors."""
        self._tx = tx
        related = [task.serial for task in tasks if is_stream and (task.parent or task.requeued_from)]
        relatives: list[Relative] = tx.all("stream_relatives", serials=json_text(related)) if related else []
        self._relatives = {row.serial: row for row in relatives}
        self._successors = {row.requeued_from: row for row in relatives}
        serials = sorted({*self._relatives, *(task.serial for task in tasks)})
        ends = tx.all("transcript_ends", serials=json_text(serials)) if serials else []
        self._ends: dict[int, TranscriptEnd | TranscriptRow] = {
            end.serial: end for end in (*map(TranscriptEnd, serials), *ends)
        }
        self._rows: list[TranscriptRow] = []
        self._trim_after: dict[int, TranscriptRow] = {}

    def count(self, task: TaskRow) -> int:
        """Return the number of entries that the task's current attempt has appended."""
        end = self._ends[task.serial]
        return end.number if end.attempt == task.attempts else 0

    def last_key(self, serial: int) -> str:
        """Return the key of a task's last append. Other writers repeat it, to keep appends idempotent."""
        return Label.parse(self._ends[serial].label).key[:_KEY_CHARS_MAX]

    def add(self, task: TaskRow, entries: Iterable[Text]) -> None:
        """Append entries to the task's current attempt."""
        for entry in entries:
            end = self._ends[task.serial]
            count = self.count(task)
            size = max(1, len(entry.text.encode()))  # or else two entries would have the same position
            cost = size + limits.TRANSCRIPT_ENTRY_OVERHEAD_BYTES
            used = cost + (end.used if count else 0)
            row = self._append(task.serial, entry, size, (task.attempts, count + 1, used))
            if row.position > limits.INTEGER_MAX:
                raise InvalidRequest(
                    "omitted_bytes: too large; the transcript's stored and skipped text together would "
                    f"exceed {limits.INTEGER_MAX:,} bytes"
                )
            is_stream = entry.kind in (CHUNK, RESET)
            if is_stream:
                if entry.omitted_bytes:  # a link to no entry is a gap
                    self._link(task, row.position - size, size=0)
                self._link(task, row.position, size)
            # Trimming reads a whole attempt, so a stream is trimmed only once per length of tail.
            if not is_stream or used % limits.TRANSCRIPT_TAIL_BYTES < cost:
                self._trim_after[task.serial] = row

    def end_step(self, task: TaskRow, mark: int, step: str, row_key: str, name: str) -> None:
        """Mark that a step has ended, and that its chunks stay."""
        self._link(task, self._mark(task.serial, mark, f"{step} {row_key} {name}").position, size=0)

    def start_reply(self, task: TaskRow, row_key: str) -> None:
        """Mark that the task has received a message, unless it has streamed nothing since the last one."""
        end = self._ends[task.serial]
        if (end.position or task.requeued_from) and (end.kind, end.exit_code) != (CHUNK, Mark.REPLY):
            self._mark(task.serial, Mark.REPLY, f"{row_key} {row_key}")

    def withdraw(self, tasks: Sequence[TaskRow]) -> None:
        """Reset all steps of these tasks and of their descendants, in the streams of their ancestors."""
        serials = [task.serial for task in tasks if any(self._ancestors(task.serial))]
        for step in self._tx.all("streamed_steps", serials=json_text(serials)) if serials else ():
            for ancestor in self._ancestors(step.root):
                self._mark(ancestor, Mark.WITHDRAWAL, f"{step.task_id} {step.position}", step.size)

    def write(self) -> None:
        """Store the entries. If an attempt has become too long, delete the entries in its middle."""
        if self._rows:
            self._tx.save_all("insert_transcript_entry", self._rows)
        heads = {"head": limits.TRANSCRIPT_HEAD_BYTES, "stream_head": STREAM_HEAD_BYTES}
        for last in self._trim_after.values():
            tail = last.used - limits.TRANSCRIPT_TAIL_BYTES
            if tail > limits.TRANSCRIPT_HEAD_BYTES:
                middle = SimpleNamespace(serial=last.serial, attempt=last.attempt, tail=tail, **heads)
                self._tx.save_any("trim_transcript", [middle])

    def _ancestors(self, serial: int) -> Iterator[int]:
        """Yield the tasks whose streams include this one's. A successor takes its predecessor's place."""
        row = self._relatives.get(serial)
        while row is not None:
            parent = row.parent
            row = self._relatives.get(row.parent or row.requeued_from or 0)
            if parent and row:
                while later := self._successors.get(row.serial):
                    if not later.has_inherited:  # it has withdrawn the earlier children
                        return
                    row = later
                yield row.serial

    def _link(self, task: TaskRow, position: int, size: int) -> None:
        """Append a link to one of the task's entries to the stream of each ancestor."""
        for ancestor in self._ancestors(task.serial):
            self._mark(ancestor, Mark.LINK, f"{task.task_id} {position}", size)

    def _mark(self, serial: int, mark: int, subject: str, size: int = 0) -> TranscriptRow:
        """Append a mark. It repeats the last entry's counters, which belong to the lease's holder."""
        end = self._ends[serial]
        entry = Text(CHUNK, "[]", f"{self.last_key(serial)} {subject}", mark)
        return self._append(serial, entry, size + _MARK_BYTES, (end.attempt, end.number or 1, end.used))

    def _append(self, serial: int, entry: Text, size: int, counters: tuple[int, int, int]) -> TranscriptRow:
        """Add an entry to those to write. `counters` has its `attempt`, `number` and `used` columns."""
        position = self._ends[serial].position + entry.omitted_bytes + size
        label = entry.label[: limits.TRANSCRIPT_LABEL_CHARS_MAX]
        row = self._ends[serial] = TranscriptRow(
            serial, position, size, *counters, self._tx.now, entry.exit_code, entry.kind, label, entry.text
        )
        self._rows.append(row)
        return row
