"""Read the durable steps of tasks for an export."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec.structs import asdict

from tessera.core.times.timestamps import rfc3339
from tessera.data.files import stored_blobs
from tessera.maintenance.entries import StepChunkEntry, StepEntry
from tessera.maintenance.export_files import Pages, _cursor_number
from tessera.maintenance.rows import StepOfTask
from tessera.queue.steps import stored_steps
from tessera.storage.port import Transaction

_STEPS_PER_READ: Final = 100
_COPIED_STEP_FIELDS: Final = frozenset(StepEntry.__struct_fields__) - {"blobs", "recorded_at"}


def _steps(tx: Transaction, queues: str, after: str, limit: int, left_out: dict[str, str]) -> Pages:
    """Yield `(paging cursor, entries)` pairs for the durable steps (recorded calls) of tasks.

    If a step uses blobs, their content comes first, in chunks.

    Args:
        queues: The queues to export, as a JSON array of row numbers.
        after: The cursor to resume from: `TASK_ROW/STEP_NUMBER/CHUNKS_EXPORTED`.
    """
    serial, number, done = map(_cursor_number, (*after.split("/", 2), "", "")[:3])
    page = dict(queues=queues, limit=min(limit, _STEPS_PER_READ))
    row: StepOfTask
    while rows := tx.all("exported_steps", serial=serial, number=number, **page):
        for row in rows:
            skipped = done if (row.serial, row.number) == (serial, number) else 0
            serial = row.serial
            number = row.number + 1
            done = 0
            if not stored_steps.is_intact(row):
                left_out[f"{row.task_id} step {row.number}"] = "it is damaged on disk: restore a backup"
                continue
            hashes = msgspec.json.decode(row.blobs)
            for count, chunk in _blob_chunks(tx, row, hashes, skipped):
                yield f"{serial}/{row.number}/{count}", [chunk]
            entry = StepEntry(
                **{name: value for name, value in asdict(row).items() if name in _COPIED_STEP_FIELDS},
                output_json=row.output.decode(),
                detail_json=row.detail.decode(),
                blobs=hashes,
                recorded_at=rfc3339(row.recorded_at),
                inherited=bool(row.is_inherited),
            )
            yield f"{serial}/{number}/0", [entry]


def _blob_chunks(
    tx: Transaction, step: StepOfTask, hashes: list[str], skipped: int
) -> Iterator[tuple[int, StepChunkEntry]]:
    """Yield `(position, chunk)` for each chunk of the blobs that `step` uses.

    The first position is 1. To resume an export, pass the number of chunks already exported as `skipped`.
    Those chunks are left out, and the others keep their positions.
    """
    count = 0
    for sha256 in dict.fromkeys(hashes):
        blob = tx.one("step_blob_named", serial=step.serial, sha256=sha256)
        for number in range(max(1, stored_blobs.chunks_in(blob.size)) if blob else 0):
            count += 1
            if count > skipped:
                chunk = tx.one("chunk", upload=blob.upload, chunk=number) if blob.size else None
                data = b"" if chunk is None else chunk.bytes
                yield count, StepChunkEntry(step.task_id, sha256, blob.size, number, data)
