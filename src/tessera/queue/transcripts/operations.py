"""The operations that append to a task's transcript and read it."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec.structs import astuple

from tessera.access.grants import Caller
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.times.timestamps import rfc3339
from tessera.queue.lifecycle import handover, leases
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages, tasks
from tessera.queue.transcripts.appender import Appender
from tessera.queue.transcripts.entries import CHUNK, Text
from tessera.queue.transcripts.models import (
    AppendTranscript,
    ReadTranscript,
    Transcript,
    TranscriptAppended,
    TranscriptEntry,
)
from tessera.storage.port import Transaction

# How much of a message is copied into one entry. It leaves room for JSON's escapes.
_COPIED_CHARS_MAX: Final = limits.TRANSCRIPT_ENTRY_BYTES_MAX // 8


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
    if request.first_number > (number := appender.count(task) + 1):
        raise InvalidRequest(
            f"first_number: would leave a gap in the transcript; the next entry must have the number {number}"
        )
    new = [Text(*astuple(entry)) for entry in request.entries[number - request.first_number :]]
    appender.add(task, new)
    if workflow:
        appender.add(workflow, _as_chunks(tx, task, appender.last_key(workflow.serial), new))
    runtime.reach("append_transcript.read")

    appender.write()
    runtime.reach("append_transcript.written")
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
