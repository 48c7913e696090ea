"""The `erase_blob` operation."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

from tessera.access.grants import Caller, require_admin, require_store_scope
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.data.files.rows import BlobRow
from tessera.erasure import purging
from tessera.erasure.models import EraseBlob, ErasedBlob
from tessera.erasure.rows import BlobHolder, BlobUse
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

BLOB_HOLDERS_LISTED: Final = 100


def erase_blob(request: EraseBlob, log: object = None) -> Operation[ErasedBlob]:
    """Erase a blob, unless a step of an unfinished task has the same content.

    If objects or finished tasks have the content too, it stays until they are erased, and the response lists
    them. Repeat the request while `more` is true.
    """
    step = ReadStep if request.dry_run else VerbStep
    response: ErasedBlob = yield step(Guarded(_erase_blob), request)
    return (yield from purging.finish(request, response))


def _remove_blobs(tx: Transaction, unused: Sequence[BlobRow | BlobUse]) -> None:
    """Delete blobs that no object uses, with their chunks."""
    tx.write("erase_blobs", hashes=json_text([blob.sha256 for blob in unused]))
    uploads = [blob.upload for blob in unused if blob.upload is not None]
    tx.save_any("erase_chunks", [SimpleNamespace(uploads=json_text(uploads))])


def _erase_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: EraseBlob) -> ErasedBlob:
    require_admin(caller)
    require_store_scope(caller)
    blob: BlobRow | None = tx.one("blob_named", sha256=request.sha256)
    objects = tx.all("objects_with_blob", sha256=request.sha256, limit=BLOB_HOLDERS_LISTED)
    tasks: list[BlobHolder] = tx.all("tasks_with_blob", sha256=request.sha256, limit=BLOB_HOLDERS_LISTED)
    if tasks and tasks[0].state not in ENDED:
        raise InvalidState(
            f"a step of the unfinished task {tasks[0].task_id} needs this content: "
            "wait for the task or cancel it, and then erase the task"
        )
    response = ErasedBlob(blob is not None, [row.value for row in objects], [row.task_id for row in tasks])
    if request.dry_run or blob is None or (objects and not blob.stands_alone):
        return response
    runtime.reach("erase_blob.read")

    if objects:
        tx.write("release_blob", sha256=blob.sha256)
    else:
        _remove_blobs(tx, [blob])
    caller.record(tx, "removed", what="blobs", number=1, erased=True)
    runtime.reach("erase_blob.written")
    return response
