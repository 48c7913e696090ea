"""Read the part of a file that is indexed: all of it, or else its start and its end."""

from __future__ import annotations

from typing import Final

from tessera.core.limits import CHUNK_BYTES_MAX, NOUN_TEXT_BYTES_MAX
from tessera.data.files.blobs import Publication
from tessera.data.files.rows import BlobRow, ChunkRow
from tessera.storage.port import Transaction

_END_BYTES: Final = NOUN_TEXT_BYTES_MAX // 2
_GAP: Final = b"\n" * 4  # four bytes keep UTF-16 and UTF-32 aligned


def ends_of_publication(tx: Transaction, publication: Publication) -> bytes:
    """Read the ends of a file that is being stored."""
    known = None if publication.known is None else publication.known.upload
    return _ends(tx, publication.staged.upload or known, publication.staged.size)


def ends_of_blob(tx: Transaction, sha256: str) -> bytes:
    """Read the ends of a stored file, without verifying it. A missing file is empty."""
    blob: BlobRow | None = tx.one("blob_named", sha256=sha256)
    return b"" if blob is None else _ends(tx, blob.upload, blob.size)


def offset_in_file(offset: int, size: int) -> int:
    """Convert an offset in a file's ends to an offset in the file, which has `size` bytes."""
    if size <= NOUN_TEXT_BYTES_MAX or offset < _END_BYTES:
        return offset
    return size - NOUN_TEXT_BYTES_MAX - len(_GAP) + offset


def _ends(tx: Transaction, upload: str | None, size: int) -> bytes:
    if size <= NOUN_TEXT_BYTES_MAX:
        return _range(tx, upload, 0, size)
    return _range(tx, upload, 0, _END_BYTES) + _GAP + _range(tx, upload, size - _END_BYTES, size)


def _range(tx: Transaction, upload: str | None, start: int, end: int) -> bytes:
    data = b""
    while (at := start + len(data)) < end:
        chunk, first = divmod(at, CHUNK_BYTES_MAX)
        row: ChunkRow | None = tx.one("chunk_slice", upload=upload, chunk=chunk, first=first, length=end - at)
        if row is None or not row.bytes:  # the file is damaged
            break
        data += row.bytes
    return data
