"""The `put_blob` and `put_object` operations, which upload content over several transactions.

Content is first staged: stored in hidden chunks, one per transaction. One short transaction then publishes
it, which makes it visible to readers. If the caller provides the hash and the store already has an intact
copy, nothing is staged.

These operations are generators. Each yields steps, and the caller runs them and sends back their results: a
`ReadStep` or `VerbStep` is a transaction that reads or writes, `TakeBytes` gets the next piece of the request
body, and `Work` is a computation.

See docs/decisions/files-and-search.md#uploads-are-staged-in-chunks.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, BinaryIO

from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import BLOB_BYTES_MAX, CHUNK_BYTES_MAX
from tessera.data.files import blobs, objects
from tessera.data.files.blobs import Staged
from tessera.data.files.models import Blob, BlobRef, ObjectMeta, PutBlob, PutObject
from tessera.storage.operations import Operation, ReadStep, TakeBytes, VerbStep, Work

_STAGE = Guarded(blobs.stage_chunk, provisional=True)
_DISCARD = Guarded(blobs.discard_upload)
_BLOB_STATUS = Guarded(blobs.blob_status)
_PUBLISH_BLOB = Guarded(blobs.publish_blob)
_CHECK_PUT = Guarded(objects.check_put)
_PUBLISH_OBJECT = Guarded(objects.publish_object)
_NOT_STORED = blobs.BlobStatus()


def put_blob(request: PutBlob, sha256: str | None = None) -> Operation[Blob]:
    """Store up to 16 MiB of content under its SHA-256 hash.

    Storing the same content again has no effect, except that it repairs a copy that was damaged on disk.
    """
    return (yield from _upload(_PUBLISH_BLOB, lambda staged: blobs.StagedBlob(request, staged), sha256))


def put_object(request: PutObject, sha256: str | None = None) -> Operation[ObjectMeta]:
    """Store content as a new version of an object. Earlier versions are kept.

    `expected_version` must be the object's current version. Omit it to create a new object.
    """
    yield ReadStep(_CHECK_PUT, request)
    return (
        yield from _upload(_PUBLISH_OBJECT, lambda staged: objects.StagedVersion(request, staged), sha256)
    )


def _upload(publish: Guarded, make_request: Callable[[Staged], Any], sha256: str | None) -> Operation[Any]:
    """Store the content in chunks, then run the `publish` operation to make it visible to readers.

    If content with the hash `sha256` is already stored and intact, it is not stored again. On failure, the
    upload is discarded.
    """
    upload = Upload(partial(VerbStep, _STAGE))
    try:
        status = _NOT_STORED if sha256 is None else (yield ReadStep(_BLOB_STATUS, BlobRef(sha256)))
        if status.size is None:
            digest = yield from upload.stage(sha256)
            if sha256 is None:
                status = yield ReadStep(_BLOB_STATUS, BlobRef(digest))
            staged = upload.staged(digest, status.damaged)
        else:
            assert sha256 is not None, "a blob can only be found by its hash"
            staged = Staged(sha256, status.size)
        return (yield VerbStep(publish, make_request(staged)))
    except Exception:
        yield from upload.discard()
        raise


class Upload:
    """An upload in progress, with its chunk count, size and running hash.

    `stage_step` takes a chunk and returns the write operation that stores it. That operation must also check
    the user's permission.
    """

    def __init__(self, stage_step: Callable[[blobs.Chunk], VerbStep]) -> None:
        self._stage_step = stage_step
        self.name: str | None = None
        self._chunks = 0
        self._size = 0
        self._digest = hashlib.sha256()

    def stage(self, sha256: str | None) -> Operation[str]:
        """Read the whole request body, store it in fixed-size chunks, and return its hash."""
        buffer = bytearray()
        received = 0
        while piece := (yield TakeBytes()):
            received += len(piece)
            if received > BLOB_BYTES_MAX:
                raise InvalidRequest(f"body: larger than {BLOB_BYTES_MAX:,} bytes")
            if not buffer and len(piece) == CHUNK_BYTES_MAX:
                yield from self._stage_chunk(piece, hashed=sha256 is not None)
                continue
            buffer += piece
            while len(buffer) >= CHUNK_BYTES_MAX:
                yield from self._stage_chunk(bytes(buffer[:CHUNK_BYTES_MAX]), hashed=sha256 is not None)
                del buffer[:CHUNK_BYTES_MAX]
        if buffer:
            yield from self._stage_chunk(bytes(buffer), hashed=sha256 is not None)
        return sha256 or self._digest.hexdigest()

    def staged(self, sha256: str, damaged: str | None) -> Staged:
        """Return the finished upload's id, hash, size and chunk count.

        `damaged` is the upload id of a corrupt copy that this upload replaces, if there is one.
        """
        return Staged(sha256, self._size, self._chunks, self.name, damaged)

    def discard(self) -> Operation[None]:
        """Mark the staged chunks for deletion, after the upload has failed."""
        if self.name is not None:
            with suppress(TesseraError):  # report the original error, not a failed cleanup
                yield VerbStep(_DISCARD, self.name)

    def _stage_chunk(self, piece: bytes, *, hashed: bool) -> Operation[None]:
        if not hashed:
            yield Work(partial(self._digest.update, piece))
        self.name = yield self._stage_step(blobs.Chunk(self.name, self._chunks, piece))
        self._chunks += 1
        self._size += len(piece)


def hash_of(body: bytes | BinaryIO) -> str | None:
    """Return the hash of in-memory content, or None if `body` is a file.

    A file can be read only once, so it cannot be hashed before the upload. Raises `InvalidRequest` if
    in-memory content exceeds the blob size limit.
    """
    if not isinstance(body, bytes):
        return None
    if len(body) > BLOB_BYTES_MAX:
        raise InvalidRequest(f"body: larger than {BLOB_BYTES_MAX:,} bytes")
    return hashlib.sha256(body).hexdigest()


def chunk_reader(body: bytes | BinaryIO) -> Callable[[], bytes | memoryview]:
    """Return a function that returns the body's next chunk, or empty bytes at the end."""
    if not isinstance(body, bytes):
        return partial(_read, body)
    view = memoryview(body)
    pieces = (view[start : start + CHUNK_BYTES_MAX] for start in range(0, len(body), CHUNK_BYTES_MAX))
    return lambda: next(pieces, b"")


def _read(file: BinaryIO) -> bytes:
    """Read the next chunk of a file, which must be open in binary, blocking mode."""
    piece: object = file.read(CHUNK_BYTES_MAX)
    if not isinstance(piece, bytes):
        raise InvalidRequest("body: the file did not return bytes: open it in binary mode, with blocking I/O")
    return piece
