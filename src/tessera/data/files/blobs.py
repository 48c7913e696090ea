"""Operations that upload and read blobs.

`put.py` runs the upload steps in order. Every read checks the blob against its hash.
"""

from __future__ import annotations

from msgspec import Struct

from tessera.access.grants import Caller, require_store_scope
from tessera.core.limits import CHUNK_BYTES_MAX, SECOND_US, UPLOAD_SECONDS
from tessera.core.runtime import Runtime
from tessera.data.files import stored_blobs
from tessera.data.files.models import Blob, BlobRef, Content, GetBlob, PutBlob
from tessera.data.files.rows import BlobRow, UploadRow
from tessera.storage.port import Transaction


class Chunk(Struct, frozen=True):
    """One chunk of an upload. `upload` is None for the first chunk, which starts the upload."""

    upload: str | None
    number: int
    bytes: bytes


class StagedBlob(Struct, frozen=True):
    """A request to turn a finished upload into a readable blob."""

    blob: PutBlob
    staged: stored_blobs.Staged


class BlobStatus(Struct, frozen=True):
    """The result of checking whether a blob is already stored.

    Attributes:
        size: The blob's size, if it is stored and intact.
        damaged: The upload id of the stored copy, if that copy no longer matches its hash.
    """

    size: int | None = None
    damaged: str | None = None


def stage_chunk(tx: Transaction, runtime: Runtime, caller: Caller, request: Chunk) -> str:
    """Store one chunk of a blob or object, and return the upload's id."""
    require_store_scope(caller)
    return add_chunk(tx, runtime, request)


def add_chunk(tx: Transaction, runtime: Runtime, request: Chunk) -> str:
    """Store one chunk of an upload, and return the upload's id. Readers cannot see the chunk yet.

    Raises `Unavailable` if the earlier chunks have expired and been deleted.
    """
    assert 0 < len(request.bytes) <= CHUNK_BYTES_MAX, "the chunk is empty or too large"
    known: UploadRow | None = None
    if request.upload is not None:
        known = tx.one("upload_named", upload=request.upload)
        if known is None or known.chunks != request.number:
            raise stored_blobs.upload_expired()
    upload = runtime.new_id("u_") if known is None else known.upload
    size = len(request.bytes)
    expires_at = tx.now + UPLOAD_SECONDS * SECOND_US
    runtime.reach("stage_chunk.read")

    if known is None:
        tx.write("begin_upload", upload=upload, chunks=1, size=size, expires_at=expires_at)
    else:
        tx.write("extend_upload", upload=upload, chunk=request.number, size=size, expires_at=expires_at)
    tx.write("add_chunk", upload=upload, chunk=request.number, bytes=request.bytes)
    runtime.reach("stage_chunk.written")
    return upload


def publish_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: StagedBlob) -> Blob:
    """Atomically turn the chunks of a finished upload into a readable blob."""
    require_store_scope(caller)
    publication = stored_blobs.prepare(tx, request.staged)
    runtime.reach("publish_blob.read")

    stored_blobs.publish(tx, caller, publication, stands_alone=not request.blob.for_object)
    runtime.reach("publish_blob.written")
    return Blob(sha256=request.staged.sha256, size=request.staged.size)


def discard_upload(tx: Transaction, runtime: Runtime, caller: Caller, upload: str) -> None:
    """Mark a failed upload as expired, so that the background cleanup deletes its chunks."""
    known: UploadRow | None = tx.one("upload_named", upload=upload)
    runtime.reach("discard_upload.read")
    if known is not None:
        tx.write("expire_upload", upload=upload, now=tx.now)
        runtime.reach("discard_upload.written")


def blob_status(tx: Transaction, runtime: Runtime, caller: Caller, request: BlobRef) -> BlobStatus:
    """Check whether a blob is stored and still matches its hash."""
    require_store_scope(caller)
    blob: BlobRow | None = tx.one("blob_named", sha256=request.sha256)
    if blob is None:
        return BlobStatus()
    return BlobStatus(size=blob.size) if stored_blobs.intact(tx, blob) else BlobStatus(damaged=blob.upload)


def blob_meta(tx: Transaction, runtime: Runtime, caller: Caller, request: BlobRef) -> Blob:
    """Return a blob's hash and size, without its content."""
    require_store_scope(caller)
    blob = stored_blobs.require_blob(tx, request.sha256)
    return Blob(sha256=blob.sha256, size=blob.size)


def get_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: GetBlob) -> Content:
    """Return a blob's content, or a byte range of it. The whole blob is verified against its hash first."""
    require_store_scope(caller)
    return stored_blobs.content(tx, request.sha256, request.range)
