"""Read an upload's content from bytes in memory or from an open file."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import partial
from typing import BinaryIO

from tessera.core.errors import InvalidRequest
from tessera.core.limits import BLOB_BYTES_MAX, CHUNK_BYTES_MAX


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
