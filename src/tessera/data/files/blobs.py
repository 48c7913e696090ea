"""Store, verify and read blobs: content that is addressed by its SHA-256 hash.

A blob's content is uploaded in chunks, which never change. `uploads.py` runs these steps in order. Publishing
turns a finished upload into a readable blob. Until then, the upload has an expiry time in the `uploads`
table, and a background cleanup (`sweep`) deletes the chunks of expired uploads.

Every read checks the blob against its hash.

Why: docs/decisions/files-and-search.md#uploads-are-staged-in-chunks
"""

from __future__ import annotations

import hashlib
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, require_store_scope
from tessera.core.errors import NotFound, Unavailable
from tessera.core.limits import CHUNK_BYTES_MAX, SECOND_US, UPLOAD_SECONDS
from tessera.core.loggers import logger
from tessera.core.names import OCTETS
from tessera.core.runtime import Runtime
from tessera.data.files.byte_ranges import parse_range
from tessera.data.files.models import Blob, BlobRef, Content, GetBlob, PutBlob
from tessera.data.files.rows import BlobRow, ChunkRow, UploadRow
from tessera.storage.port import Transaction

CHUNKS_PER_SWEEP_MAX: Final = 4  # takes a few milliseconds
log = logger("tessera.blobs")


class Chunk(Struct, frozen=True):
    """One chunk of an upload. `upload` is None for the first chunk, which starts the upload."""

    upload: str | None
    number: int
    bytes: bytes


class Staged(Struct, frozen=True):
    """Content that has been uploaded in chunks but is not yet visible to readers.

    Attributes:
        upload: The id of the new chunks. None if the content is empty or was already stored.
        damaged: The id of a corrupt copy of the same content, which the new chunks will replace.
    """

    sha256: str
    size: int
    chunks: int = 0
    upload: str | None = None
    damaged: str | None = None


class Publication(Struct, frozen=True):
    """The data that `publish()` needs to turn an upload into a blob.

    `staged` is the uploaded content. `known` is the existing blob with the same hash, if any.
    """

    staged: Staged
    known: BlobRow | None


class StagedBlob(Struct, frozen=True):
    """A request to turn a finished upload into a readable blob."""

    blob: PutBlob
    staged: Staged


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
    started: UploadRow | None = None
    if request.upload is not None:
        started = tx.one("upload_named", upload=request.upload)
        if started is None or started.chunks != request.number:
            raise _upload_expired()
    upload = runtime.new_id("u_") if started is None else started.upload
    size = len(request.bytes)
    expires_at = tx.now + UPLOAD_SECONDS * SECOND_US
    runtime.crash_point("stage_chunk.read")

    if started is None:
        tx.write("begin_upload", upload=upload, chunks=1, size=size, expires_at=expires_at)
    else:
        tx.write("extend_upload", upload=upload, chunk=request.number, size=size, expires_at=expires_at)
    tx.write("add_chunk", upload=upload, chunk=request.number, bytes=request.bytes)
    runtime.crash_point("stage_chunk.written")
    return upload


def publish_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: StagedBlob) -> Blob:
    """Atomically turn the chunks of a finished upload into a readable blob."""
    require_store_scope(caller)
    publication = prepare(tx, request.staged)
    runtime.crash_point("publish_blob.read")

    publish(tx, caller, publication, stands_alone=not request.blob.for_object)
    runtime.crash_point("publish_blob.written")
    return Blob(sha256=request.staged.sha256, size=request.staged.size)


def discard_upload(tx: Transaction, runtime: Runtime, caller: Caller, upload: str) -> None:
    """Mark a failed upload as expired, so that the background cleanup deletes its chunks."""
    row: UploadRow | None = tx.one("upload_named", upload=upload)
    runtime.crash_point("discard_upload.read")
    if row is not None:
        tx.write("expire_upload", upload=upload, now=tx.now)
        runtime.crash_point("discard_upload.written")


def blob_status(tx: Transaction, runtime: Runtime, caller: Caller, request: BlobRef) -> BlobStatus:
    """Check whether a blob is stored and still matches its hash."""
    require_store_scope(caller)
    blob: BlobRow | None = tx.one("blob_named", sha256=request.sha256)
    if blob is None:
        return BlobStatus()
    return BlobStatus(size=blob.size) if intact(tx, blob) else BlobStatus(damaged=blob.upload)


def blob_meta(tx: Transaction, runtime: Runtime, caller: Caller, request: BlobRef) -> Blob:
    """Return a blob's hash and size, without its content."""
    require_store_scope(caller)
    blob = require_blob(tx, request.sha256)
    return Blob(sha256=blob.sha256, size=blob.size)


def get_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: GetBlob) -> Content:
    """Return a blob's content, or a byte range of it. The whole blob is verified against its hash first."""
    require_store_scope(caller)
    return content(tx, request.sha256, request.range)


def require_blob(tx: Transaction, sha256: str) -> BlobRow:
    """Return a blob by its hash, or raise `NotFound`."""
    blob: BlobRow | None = tx.one("blob_named", sha256=sha256)
    if blob is None:
        raise NotFound("the blob does not exist")
    return blob


def read_verified(tx: Transaction, blob: BlobRow, first: int, length: int) -> list[bytes]:
    """Verify a whole blob against its hash, and return the chunks that make up the requested range.

    Logs an error and raises `Unavailable` if the blob is damaged.
    """
    pieces: list[bytes] = []
    if not _intact(tx, blob, first, length, pieces):
        log.error("blob %s does not match its hash: its content is damaged on disk", blob.sha256)
        raise Unavailable(
            "the blob is damaged on disk: upload its content again, or restore a backup",
            definite=True,
        )
    return pieces


def content(tx: Transaction, sha256: str, range_header: str | None) -> Content:
    """Return a blob's verified content, or the part of it that a `Range` header selects."""
    return content_of(tx, require_blob(tx, sha256), range_header)


def content_of(tx: Transaction, blob: BlobRow, range_header: str | None) -> Content:
    """Return the verified content of `blob`, or the part of it that `range_header` selects."""
    part = parse_range(range_header, blob.size)
    first, length = part or (0, blob.size)
    return Content(
        sha256=blob.sha256,
        size=blob.size,
        first=first,
        length=length,
        partial=part is not None,
        content_type=OCTETS,
        pieces=read_verified(tx, blob, first, length),
    )


def intact(tx: Transaction, blob: BlobRow) -> bool:
    """Return True if a blob's content still matches its hash."""
    return _intact(tx, blob, first=0, length=0, kept=[])


def prepare(tx: Transaction, staged: Staged) -> Publication:
    """Read the rows that `publish` needs to turn a finished upload into a blob.

    Raises `Unavailable` if the upload has expired.
    """
    blob: BlobRow | None = tx.one("blob_named", sha256=staged.sha256)
    require_complete(tx, staged)
    if staged.upload is None and blob is None and staged.size:
        raise _upload_expired()
    return Publication(staged, blob)


def require_complete(tx: Transaction, staged: Staged) -> None:
    """Raise `Unavailable` if the upload has expired and some of its chunks have been deleted."""
    if staged.upload is not None:
        upload: UploadRow | None = tx.one("upload_named", upload=staged.upload)
        if upload is None or (upload.chunks, upload.size) != (staged.chunks, staged.size):
            raise _upload_expired()


def chunks_in(size: int) -> int:
    """Return the number of chunks that hold `size` bytes."""
    return -(-size // CHUNK_BYTES_MAX)


def publish(tx: Transaction, caller: Caller, prepared: Publication, *, stands_alone: bool) -> None:
    """Turn uploaded chunks into a blob that readers can see.

    If an intact blob with the same hash exists, the upload is discarded. A damaged blob is replaced.

    Pass `stands_alone=False` for the content of a file in a bucket. The blob may then be deleted once no file
    uses it.
    """
    staged = prepared.staged
    blob = prepared.known
    if blob is None:
        tx.write(
            "add_blob",
            sha256=staged.sha256,
            size=staged.size,
            now=tx.now,
            upload=staged.upload,
            stands_alone=int(stands_alone),
        )
        if staged.upload is not None:
            tx.write("end_upload", upload=staged.upload)
        caller.record(tx, "blob_stored", sha256=staged.sha256, size=staged.size)
    elif staged.upload is not None and staged.damaged is not None and staged.damaged == blob.upload:
        tx.write("mend_blob", sha256=staged.sha256, upload=staged.upload, damaged=staged.damaged)
        tx.write("end_upload", upload=staged.upload)
        tx.write("begin_upload", upload=staged.damaged, chunks=0, size=0, expires_at=tx.now)
    elif staged.upload is not None:
        tx.write("expire_upload", upload=staged.upload, now=tx.now)
    if blob is not None and stands_alone and not blob.stands_alone:
        tx.write("keep_blob", sha256=blob.sha256)


def sweep(tx: Transaction, runtime: Runtime) -> int:
    """Delete a few chunks of an expired upload, as part of background maintenance.

    Always returns 0. Maintenance functions return how many tasks they changed, and this one changes none.
    """
    upload: UploadRow | None = tx.one("upload_left_behind", now=tx.now)
    if upload is None:
        return 0
    last = tx.all("last_chunks", upload=upload.upload, limit=CHUNKS_PER_SWEEP_MAX)
    runtime.crash_point("sweep.read")

    if last:
        tx.write("shrink_upload", upload=upload.upload, chunks=last[-1].value)
        tx.write("drop_chunks", upload=upload.upload, chunk=last[-1].value)
    if not last or last[-1].value == 0:
        tx.write("end_upload", upload=upload.upload)
    runtime.crash_point("sweep.written")
    return 0


def _upload_expired() -> Unavailable:
    """Build the error for an upload that expired before it was complete."""
    return Unavailable("the upload expired before it was complete: send the content again", definite=True)


def _intact(tx: Transaction, blob: BlobRow, first: int, length: int, kept: list[bytes]) -> bool:
    """Return True if a blob matches its hash.

    Also appends `length` bytes of the blob, starting at offset `first`, to `kept`.
    """
    digest = hashlib.sha256()
    offset = 0
    number = 0
    while offset < blob.size:
        chunk: ChunkRow | None = tx.one("chunk", upload=blob.upload, chunk=number)
        if chunk is None or not chunk.bytes:
            return False
        digest.update(chunk.bytes)
        begin = max(first - offset, 0)
        end = min(first + length - offset, len(chunk.bytes))
        if begin < end:
            kept.append(chunk.bytes[begin:end])
        offset = offset + len(chunk.bytes)
        number = number + 1
    return offset == blob.size and digest.hexdigest() == blob.sha256
