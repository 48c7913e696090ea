"""Append entries to transcripts, and link those of a stream into the transcripts of the task's ancestors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from types import SimpleNamespace
from typing import Final

from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.queue.rows import TaskRow
from tessera.queue.transcripts.entries import CHUNK, RESET, Label, Mark, Text
from tessera.queue.transcripts.rows import Relative, TranscriptEnd, TranscriptRow
from tessera.storage.port import Transaction

STREAM_HEAD_BYTES: Final = 16 << 20  # kept from the beginning of a stream: about 20 minutes of tokens
_KEY_CHARS_MAX: Final = 40
_MARK_BYTES: Final = 64  # a link also counts its target's size, so that sizes limit a page with its targets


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
            if is_stream := entry.kind in (CHUNK, RESET):
                if entry.omitted_bytes:  # a link to no entry is a gap
                    self._link(task, row.position - size, 0)
                self._link(task, row.position, size)
            # Trimming reads a whole attempt, so a stream is trimmed only once per length of tail.
            if not is_stream or used % limits.TRANSCRIPT_TAIL_BYTES < cost:
                self._trim_after[task.serial] = row

    def end_step(self, task: TaskRow, mark: int, step: str, row_key: str, name: str) -> None:
        """Mark that a step has ended, and that its chunks stay."""
        self._link(task, self._mark(task.serial, mark, f"{step} {row_key} {name}").position, 0)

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
        for ancestor in self._ancestors(task.serial):
            self._mark(ancestor, Mark.LINK, f"{task.task_id} {position}", size)

    def _mark(self, serial: int, mark: int, subject: str, size: int = 0) -> TranscriptRow:
        """Append a mark. It repeats the last entry's counters, which belong to the lease's holder."""
        end = self._ends[serial]
        entry = Text(CHUNK, "[]", f"{self.last_key(serial)} {subject}", mark)
        return self._append(serial, entry, size + _MARK_BYTES, (end.attempt, end.number or 1, end.used))

    def _append(self, serial: int, entry: Text, size: int, counters: tuple[int, int, int]) -> TranscriptRow:
        position = self._ends[serial].position + entry.omitted_bytes + size
        label = entry.label[: limits.TRANSCRIPT_LABEL_CHARS_MAX]
        row = self._ends[serial] = TranscriptRow(
            serial, position, size, *counters, self._tx.now, entry.exit_code, entry.kind, label, entry.text
        )
        self._rows.append(row)
        return row
