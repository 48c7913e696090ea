"""The operations that store and read large step outputs as blobs.

Such a blob is private to its task, and cannot be read through the general blob API. An uploaded blob expires
after an hour unless a recorded step refers to it.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.errors import NotFound
from tessera.core.runtime import Runtime
from tessera.data.files import blobs, uploads
from tessera.data.files.models import Blob, Content
from tessera.data.files.rows import BlobRow, UploadRow
from tessera.queue.lifecycle import leases
from tessera.queue.state import tasks
from tessera.queue.steps.models import PutStepBlob, ReadStepBlob
from tessera.queue.steps.rows import StepBlobRow
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction


class _NewChunk(Struct, frozen=True):
    task_id: str
    fencing_token: int
    chunk: blobs.Chunk


class _NewBlob(Struct, frozen=True):
    task_id: str
    fencing_token: int
    staged: blobs.Staged


def put_step_blob(request: PutStepBlob, sha256: str | None = None) -> Operation[Blob]:
    """Store up to 16 MiB of a step's output. The caller must hold the task's lease.

    The blob is deleted after an hour, unless a recorded step of the task refers to it by then.
    """
    lease = request.task_id, request.fencing_token
    upload = uploads.Upload(lambda chunk: VerbStep(_STAGE, _NewChunk(*lease, chunk)))
    try:
        digest = yield from upload.stage(sha256)
        blob: Blob = yield VerbStep(_PUBLISH, _NewBlob(*lease, upload.staged(digest, None)))
    except Exception:
        yield from upload.discard()
        raise
    return blob


def step_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStepBlob) -> Content:
    """Return a blob that holds part of a large step output, or a byte range of that blob.

    The blob is verified against its hash first.
    """
    blob = find_blob(tx, tasks.task_with_readable_steps(tx, caller, request.task_id).serial, request.sha256)
    if blob is None:
        raise NotFound("the task has no step output blob with the requested `sha256`")
    return blobs.content_of(tx, as_blob(blob), request.range)


def find_blob(tx: Transaction, serial: int, sha256: str) -> StepBlobRow | None:
    """Look up a step output blob by its hash and its task's `serial` (internal id).

    Return None if there is no such blob, or if it has expired and is partly deleted.
    """
    blob: StepBlobRow | None = tx.one("step_blob_named", serial=serial, sha256=sha256)
    if blob is None or blob.is_used or blob.upload is None:
        return blob
    upload: UploadRow | None = tx.one("upload_named", upload=blob.upload)
    return blob if upload is not None and upload.chunks == blobs.chunks_in(blob.size) else None


def keep_blobs(tx: Transaction, blob: StepBlobRow) -> None:
    """Stop a blob from expiring, because a step now refers to it.

    This writes to the store. Call it after all reads, because a Tessera transaction may not read once it has
    written.
    """
    if not blob.is_used:
        tx.save("save_step_blob", replace(blob, is_used=1))
        if blob.upload is not None:
            tx.write("end_upload", upload=blob.upload)


def as_blob(blob: StepBlobRow) -> BlobRow:
    """Convert a step's blob to a `BlobRow`, so that it can be read like any other blob."""
    return BlobRow(blob.sha256, blob.size, created_at=0, upload=blob.upload, stands_alone=0)


def stage_step_chunk(tx: Transaction, runtime: Runtime, caller: Caller, request: _NewChunk) -> str:
    """Store one chunk of a large step output that is being uploaded, and return the upload's id."""
    leases.require_held(tx, caller, request.task_id, request.fencing_token)
    return blobs.add_chunk(tx, runtime, request.chunk)


def publish_step_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: _NewBlob) -> Blob:
    """Finish the upload of a large step output, and attach the resulting blob to the task.

    If a recorded step of the task already uses a blob with the same hash, the new copy is discarded.
    """
    task, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    staged = request.staged
    blobs.require_complete(tx, staged)
    known: StepBlobRow | None = tx.one("step_blob_named", serial=task.serial, sha256=staged.sha256)
    runtime.reach("publish_step_blob.read")

    if known is None or not known.is_used:
        tx.save("save_step_blob", StepBlobRow(task.serial, staged.sha256, staged.size, staged.upload, 0))
    elif staged.upload is not None:
        tx.write("expire_upload", upload=staged.upload, now=tx.now)
    runtime.reach("publish_step_blob.written")
    return Blob(staged.sha256, staged.size)


_STAGE = Guarded(stage_step_chunk, provisional=True)
_PUBLISH = Guarded(publish_step_blob)
