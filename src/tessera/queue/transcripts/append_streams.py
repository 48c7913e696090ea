"""The operation that appends what steps emit to their tasks' streams."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from tessera.access.grants import Caller
from tessera.core import limits
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.queue.leasing import leases
from tessera.queue.state import tasks
from tessera.queue.transcripts.appender import Appender
from tessera.queue.transcripts.entries import CHUNK, RESET, Text
from tessera.queue.transcripts.models import AppendStreams, StreamPart, StreamsAppended
from tessera.storage.port import Transaction

_NUMBERED_KEY: Final = re.compile(r"(.+)\.seq\.([0-9]+)")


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
    appender = Appender(tx, held)
    stored = 0
    for task, append in zip(held, request.appends, strict=True):
        if not _is_repeat(append.key, appender.last_key(task.serial)):
            appender.add(task, [_entry(append.key, part) for part in append.parts])
            stored += len(append.parts)
    runtime.reach("append_streams.read")

    appender.write()
    runtime.reach("append_streams.written")
    return StreamsAppended(stored)


def _is_repeat(key: str, last_key: str) -> bool:
    """Return True if an append is stored already. A request that timed out can arrive after later ones."""
    new = _NUMBERED_KEY.fullmatch(key)
    last = _NUMBERED_KEY.fullmatch(last_key)
    return new[1] == last[1] and int(new[2]) <= int(last[2]) if new and last else key == last_key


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
