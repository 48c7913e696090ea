"""The operations that append to a task's transcript and read it."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final, NamedTuple

from msgspec.structs import astuple, replace

from tessera.access.grants import Caller
from tessera.core import limits, text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339
from tessera.lineage import lineages
from tessera.queue import handover, leases, tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.transcripts.models import (
    AppendTranscript,
    ReadTranscript,
    Transcript,
    TranscriptAppended,
    TranscriptEntry,
)
from tessera.transcripts.rows import TranscriptEnd, TranscriptRow

_COPIED_CHARS_MAX: Final = (
    limits.TRANSCRIPT_ENTRY_BYTES_MAX // 8
)  # in one entry, with room for JSON's escapes


class Text(NamedTuple):
    """An entry to store."""

    kind: str
    text: str
    label: str
    exit_code: int | None
    omitted_bytes: int


def append_transcript(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AppendTranscript
) -> TranscriptAppended:
    """Append entries to the transcript of the attempt that holds the lease.

    Entries are numbered consecutively from `first_number`. A number that is already stored is skipped, so a
    repeated request adds nothing. Only the first and last MiB of each attempt's transcript are kept.
    """
    for index, entry in enumerate(request.entries):
        text_sizes.check_text_size(entry.text, f"entries[{index}].text", limits.TRANSCRIPT_ENTRY_BYTES_MAX)
    task, _ = leases.held(tx, caller, request.task_id, request.fencing_token)
    end = ends_of(tx, [task])[task.serial]
    if request.first_number > end.number + 1:
        raise InvalidRequest(
            f"first_number: would leave a gap in the transcript; the next entry must have the number "
            f"{end.number + 1}"
        )
    new = request.entries[end.number + 1 - request.first_number :]
    rows = rows_after(tx, task, end, [Text(*astuple(entry)) for entry in new])
    copies = _for_workflow(tx, task, rows) if task.parent and task.kind in (CALL_KIND, LANDING_KIND) else []
    runtime.reach("append_transcript.read")

    write(tx, [*rows, *copies], [*rows, *trim_points(copies)])
    runtime.reach("append_transcript.written")
    return TranscriptAppended(task.attempts, end.number + len(rows))


def _for_workflow(tx: Transaction, task: TaskRow, rows: Sequence[TranscriptRow]) -> list[TranscriptRow]:
    """Return the entries that copy a coding agent's messages to the stream of the workflow that called it."""
    texts = [row.text for row in rows if row.kind == "message"]
    workflow = lineages.current(tx, tx.one("task_numbered", serial=task.parent)) if texts else None
    if workflow is None or workflow.kind == CALL_KIND:
        return []
    end, title = (
        ends_of(tx, [workflow])[workflow.serial],
        handover.titles_of(tx, [task.serial]).get(task.serial),
    )
    # With the key of the previous entry, a repeat of the workflow's own last append is still recognised.
    key, step = end.label.partition(" ")[0], hashlib.sha256(task.task_id.encode()).hexdigest()[:12]
    label, size = f"{key} {step} {title or ''}"[: limits.TRANSCRIPT_LABEL_CHARS_MAX], _COPIED_CHARS_MAX
    parts = (text[start : start + size] for text in texts for start in range(0, len(text), size))
    return rows_after(tx, workflow, end, [Text("chunk", json_text([part]), label, None, 0) for part in parts])


def trim_points(rows: Sequence[TranscriptRow]) -> list[TranscriptRow]:
    """Choose where to trim a stream. That reads a whole attempt, so it happens once per length of tail."""
    tail, overhead = limits.TRANSCRIPT_TAIL_BYTES, limits.TRANSCRIPT_ENTRY_OVERHEAD_BYTES
    return [row for row in rows if row.used % tail < row.size + overhead]


def ends_of(tx: Transaction, held: Sequence[TaskRow]) -> dict[int, TranscriptEnd]:
    """Return where each leased task's transcript continues, by serial. Each attempt is counted afresh."""
    stored = {
        end.serial: end
        for end in tx.all("transcript_ends", serials=json_text([task.serial for task in held]))
    }
    ends = {}
    for task in held:
        end = stored.get(task.serial) or TranscriptEnd(task.serial, 0, 0, 0, 0, "")
        ends[task.serial] = end if end.attempt == task.attempts else replace(end, number=0, used=0)
    return ends


def rows_after(
    tx: Transaction, task: TaskRow, end: TranscriptEnd, entries: Sequence[Text]
) -> list[TranscriptRow]:
    """Return the rows that store `entries` at the end of a leased task's transcript."""
    rows, position, used = [], end.position, end.used
    for number, entry in enumerate(entries, end.number + 1):
        size = size_of(entry.text)
        position += entry.omitted_bytes + size
        used += size + limits.TRANSCRIPT_ENTRY_OVERHEAD_BYTES
        counters = (task.serial, position, size, task.attempts, number, used, tx.now)
        rows.append(TranscriptRow(*counters, entry.exit_code, entry.kind, entry.label, entry.text))
    if position > limits.INTEGER_MAX:
        raise InvalidRequest(
            "omitted_bytes: too large; the transcript's stored and skipped text together would exceed "
            f"{limits.INTEGER_MAX:,} bytes"
        )
    return rows


def write(tx: Transaction, rows: Sequence[TranscriptRow], trim_after: Sequence[TranscriptRow]) -> None:
    """Store entries. If an attempt is too long at one of `trim_after`, delete the entries in its middle."""
    if rows:
        tx.save_all("insert_transcript_entry", rows)
    head, tail = limits.TRANSCRIPT_HEAD_BYTES, limits.TRANSCRIPT_TAIL_BYTES
    for last in {row.serial: row for row in trim_after if row.used - tail > head}.values():
        kept = {"head": head, "stream_head": limits.STREAM_HEAD_BYTES, "tail": last.used - tail}
        tx.save_any("trim_transcript", [SimpleNamespace(serial=last.serial, attempt=last.attempt, **kept)])


def transcript(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadTranscript) -> Transcript:
    """Return a page of a task's transcript, which covers all of its attempts, oldest first.

    A page ends after about 512 KiB of text. A caller who may not see the task's input gets no entries.
    """
    task = tasks.readable_task(tx, caller, request.task_id)
    if not tasks.shows_brief(caller, task):
        return Transcript([], request.after, more=False)
    sizes = tx.all("transcript_sizes", serial=task.serial, after=request.after, limit=request.limit + 1)
    count = text_sizes.fitting((row.size for row in sizes[: request.limit]), limits.TRANSCRIPT_PAGE_BYTES_MAX)
    entries, cursor = [], request.after
    if count:
        last = sizes[count - 1].position
        for row in tx.all("transcript_between", serial=task.serial, after=cursor, last=last):
            omitted = max(0, row.position - row.size - cursor)
            cursor, at = row.position, rfc3339(row.at)
            entries.append(
                TranscriptEntry(
                    cursor, row.attempt, at, row.kind, row.label, row.text, row.exit_code, omitted
                )
            )
    return Transcript(entries, cursor, more=count < len(sizes))


def size_of(text: str) -> int:
    """Return the size of a transcript entry's text in bytes, but at least 1.

    Entries are keyed by the running total of their sizes, so a size of 0 would give two entries the same key.
    """
    return max(1, len(text.encode()))
