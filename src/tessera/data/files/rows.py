"""Database rows for blobs, buckets and objects."""

from __future__ import annotations

from tessera.core.rows import Row


class BlobRow(Row, frozen=True):
    """A blob. `upload` is the id of the upload that holds the blob's chunks, or None if the blob is empty."""

    sha256: str
    size: int
    created_at: int
    upload: str | None
    stands_alone: int  # 0 if the blob was only ever stored as an object's content


class ChunkRow(Row, frozen=True):
    """One chunk of a blob's content."""

    bytes: bytes


class UploadRow(Row, frozen=True):
    """An upload in progress, with the number and total size of its staged chunks."""

    upload: str
    chunks: int
    size: int


class BucketRow(Row, frozen=True):
    """A bucket, with its object count and total size."""

    bucket: int
    name: str
    description: str | None
    objects: int
    bytes: int
    created_at: int


class ObjectRow(Row, frozen=True):
    """One version of an object."""

    key: str
    version: int
    sha256: str
    size: int
    content_type: str
    created_at: int
