"""Import durable steps (recorded calls within a task) and the blobs that they use.

In an export file, a blob is split into chunks that come before its step. The chunks may arrive in several
import requests, so they are stored as a partial upload. The upload's id is derived from the task id and the
blob's hash, which lets a later request continue it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec import Raw
from msgspec.structs import asdict, replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import CHUNK_BYTES_MAX, SECOND_US, UPLOAD_SECONDS
from tessera.data.files import stored_blobs
from tessera.maintenance.entries import Entry, StepChunkEntry, StepEntry
from tessera.maintenance.import_plan import LeftOut, Plan, instant
from tessera.maintenance.import_tasks import OUTDATED, ImportedTask
from tessera.queue.rows import TaskRow
from tessera.queue.steps import blobs, stored_steps
from tessera.queue.steps.models import NewStep
from tessera.queue.steps.rows import StepBlobRow

_DAMAGED_BLOB: Final = "a blob of its steps is incomplete or does not match its hash"


class _Steps:
    """Imports the durable steps (recorded calls) in one import request, and the blobs they use."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        keys = [(entry.task_id, entry.key) for entry in entries if isinstance(entry, StepEntry)]
        stored = plan.tx.all("stored_steps_keyed", keys=json_text(keys)) if keys else []
        self._hashes = {(row.task_id, row.key): row.sha256 for row in stored}
        self._blobs: dict[tuple[str, str], StepBlobRow] = {}  # those that this batch changes
        self._chunks: dict[str, dict[int, bytes]] = {}  # those that this batch adds, by upload

    def take(self, entry: StepEntry, task: TaskRow | ImportedTask) -> bool:
        """Add a durable step to the import plan. Return False if the store already has it."""
        fields = {name: value for name, value in asdict(entry).items() if name in NewStep.__struct_fields__}
        step = NewStep(
            **fields, output=Raw(entry.output_json.encode()), detail=Raw(entry.detail_json.encode())
        )
        columns = stored_steps.columns(step, "")
        known = self._hashes.get((entry.task_id, entry.key))
        if known is not None:
            if known != columns["sha256"]:
                raise LeftOut(
                    "an exported step was not imported, because the store already has a different step "
                    "with the same key for this task"
                )
            return False
        if entry.attempt > task.attempts and not entry.inherited:
            raise LeftOut(OUTDATED)
        recorded_at = instant(entry.recorded_at, "recorded_at")
        used = [blob for sha256 in dict.fromkeys(entry.blobs) if (blob := self._blob(task, sha256))]
        if len(used) < len(set(entry.blobs)):
            raise LeftOut(_DAMAGED_BLOB)
        for blob in used:
            if not blob.is_used:
                self._save(task, replace(blob, is_used=1))
                if blob.upload is not None:
                    self._write("end_upload", upload=blob.upload)
        self._hashes[entry.task_id, entry.key] = columns["sha256"]
        self._plan.add(
            "import_step", entry, **columns, recorded_at=recorded_at, inherited=int(entry.inherited)
        )
        return True

    def take_chunk(self, entry: StepChunkEntry, task: TaskRow | ImportedTask) -> bool:
        """Add a chunk of a step's blob to the import plan. Return False if it is already stored."""
        if self._blob(task, entry.sha256) is not None:
            return False
        tx = self._plan.tx
        number = entry.chunk
        data = entry.data
        upload = f"u_{hashlib.sha256(f'{entry.task_id} {entry.sha256}'.encode()).hexdigest()[:32]}"
        stored = tx.one("upload_named", upload=upload)
        added = self._chunks.setdefault(upload, {})
        count = len(added) + (0 if stored is None else stored.chunks)
        if number < count:
            return False
        left = entry.size - number * CHUNK_BYTES_MAX
        if number > count or len(data) != min(left, CHUNK_BYTES_MAX):
            raise LeftOut(_DAMAGED_BLOB)
        if left <= CHUNK_BYTES_MAX:
            if not self._matches(upload, entry):
                raise LeftOut(_DAMAGED_BLOB)
            self._save(task, StepBlobRow(0, entry.sha256, entry.size, upload if data else None, is_used=0))
        if data:
            progress = dict(upload=upload, size=len(data), expires_at=tx.now + UPLOAD_SECONDS * SECOND_US)
            if stored is None and not added:
                self._write("begin_upload", chunks=1, **progress)
            else:
                self._write("extend_upload", chunk=number, **progress)
            self._write("add_chunk", upload=upload, chunk=number, bytes=data)
            added[number] = data
        return True

    def _matches(self, upload: str, last: StepChunkEntry) -> bool:
        """Return True if the chunks already in `upload`, plus the chunk `last`, match the blob's hash."""
        digest = hashlib.sha256()
        added = self._chunks[upload]
        for number in range(stored_blobs.chunks_in(last.size) - 1):
            digest.update(added.get(number) or self._plan.tx.one("chunk", upload=upload, chunk=number).bytes)
        digest.update(last.data)
        return digest.hexdigest() == last.sha256

    def _blob(self, task: TaskRow | ImportedTask, sha256: str) -> StepBlobRow | None:
        blob = self._blobs.get((task.task_id, sha256))
        if blob is None and isinstance(task, TaskRow):
            return blobs.find(self._plan.tx, task.serial, sha256)
        return blob

    def _save(self, task: TaskRow | ImportedTask, blob: StepBlobRow) -> None:
        self._blobs[task.task_id, blob.sha256] = blob
        values = dict(sha256=blob.sha256, size=blob.size, upload=blob.upload, is_used=blob.is_used)
        self._write("import_step_blob", task_id=task.task_id, **values)

    def _write(self, statement: str, **values: object) -> None:
        self._plan.then(partial(self._plan.tx.write, statement, **values))
