"""`Tessera` methods for blobs, buckets and objects.

A blob is content that is identified by its hash. An object is a versioned file under a key in a bucket. The
class is a mixin of `Tessera`, which supplies `_transport` and `_all_pages`.
"""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import Any, BinaryIO

from tessera import models
from tessera.core.canonical_json import request_json, strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.names import OCTETS


class BlobMethods:
    """The methods of `Tessera` that store and read bytes."""

    _transport: Any
    _all_pages: Callable[[str], list[Any]]

    # Blobs

    def put_blob(self, data: bytes | BinaryIO, *, for_object: bool = False) -> str:
        """Store up to 16 MiB as a blob, identified by its SHA-256.

        Storing the same bytes again changes nothing.

        Args:
            data: Bytes, or a file opened in binary mode.
            for_object: Used internally when importing a store. Marks the blob as the content of an object
                (a file in a bucket), so that it is deleted once no object refers to it.

        Returns:
            The SHA-256 in hex, which identifies the blob.

        Raises:
            InvalidRequest: The data is not bytes or is too large.
        """
        blob: models.Blob = self._put("put_blob", data, for_object=for_object)
        return blob.sha256

    def get_blob(self, sha256: str, start: int | None = None, stop: int | None = None) -> bytes:
        """Read a blob or a byte range of it. The whole blob is verified against its hash first.

        Args:
            sha256: The hash returned by `put_blob`.
            start: The offset of the first byte. A negative `start` without `stop` counts from the end.
            stop: The offset after the last byte. Defaults to the end.

        Returns:
            The bytes.

        Raises:
            NotFound: The blob does not exist.
            RangeNotSatisfiable: The range starts beyond the last byte.
            Unavailable: The stored bytes are corrupt.
        """
        return _joined(self.blob_content(sha256, start, stop))

    def blob_content(self, sha256: str, start: int | None = None, stop: int | None = None) -> models.Content:
        """Read a blob or a byte range of it, as chunks with metadata.

        Args:
            sha256: The hash returned by `put_blob`.
            start: The offset of the first byte. A negative `start` without `stop` counts from the end.
            stop: The offset after the last byte. Defaults to the end.

        Returns:
            The bytes in `pieces`, with the blob's size and the range that was read.

        Raises:
            NotFound: The blob does not exist.
            RangeNotSatisfiable: The range starts beyond the last byte.
            Unavailable: The stored bytes are corrupt.
        """
        return self._call_raw("get_blob", sha256=sha256, range=_range(start, stop))

    def blob_meta(self, sha256: str) -> models.Blob:
        """Get a blob's size without reading its bytes.

        Args:
            sha256: The hash returned by `put_blob`.

        Returns:
            The blob's `sha256` and `size`.

        Raises:
            NotFound: The blob does not exist.
        """
        return self._call_raw("blob_meta", sha256=sha256)

    # Buckets and objects

    def define_bucket(self, name: str, description: str | None = None) -> models.BucketInfo:
        """Create a bucket for objects, or update an existing bucket's description.

        Args:
            name: The bucket's name.
            description: What the bucket is for.

        Returns:
            The bucket, with its object count and total size.
        """
        return self._call_raw("define_bucket", name=name, description=description)

    def buckets(self) -> list[models.BucketInfo]:
        """List all buckets.

        Returns:
            The buckets, sorted by name.
        """
        return self._all_pages("buckets")

    def buckets_page(self, *, limit: int = 100, after: str | None = None) -> models.Buckets:
        """List one page of buckets, sorted by name.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `buckets` and the `next` cursor, which is None on the last page.
        """
        return self._call_raw("buckets", limit=limit, after=after)

    def put_object(
        self,
        bucket: str,
        key: str,
        data: bytes | BinaryIO,
        expected_version: int | None = None,
        *,
        content_type: str = OCTETS,
    ) -> models.ObjectMeta:
        """Store bytes as the next version of an object (compare-and-swap). Earlier versions are kept.

        Args:
            bucket: The bucket's name.
            key: The object's key.
            data: Up to 16 MiB, as bytes or a file opened in binary mode.
            expected_version: The object's current version, or None if the object must not exist yet.
            content_type: The media type.

        Returns:
            The new version's metadata.

        Raises:
            NotFound: The bucket does not exist.
            VersionConflict: The current version is not `expected_version`. The error's
                `extra["current_version"]` holds the current version.
        """
        return self._put(
            "put_object",
            data,
            bucket=bucket,
            key=key,
            expected_version=expected_version,
            content_type=content_type,
        )

    def get_object(
        self,
        bucket: str,
        key: str,
        version: int | None = None,
        *,
        start: int | None = None,
        stop: int | None = None,
    ) -> bytes:
        """Read an object or a byte range of it. The whole object is verified against its hash first.

        Args:
            bucket: The bucket's name.
            key: The object's key.
            version: The version to read. Defaults to the latest.
            start: The offset of the first byte. A negative `start` without `stop` counts from the end.
            stop: The offset after the last byte. Defaults to the end.

        Returns:
            The bytes.

        Raises:
            NotFound: The bucket, object or version does not exist.
            RangeNotSatisfiable: The range starts beyond the last byte.
            Unavailable: The stored bytes are corrupt.
        """
        return _joined(self.object_content(bucket, key, version, start=start, stop=stop))

    def object_content(
        self,
        bucket: str,
        key: str,
        version: int | None = None,
        *,
        start: int | None = None,
        stop: int | None = None,
    ) -> models.Content:
        """Read an object (a versioned file) or a byte range of it, as chunks with metadata.

        Args:
            bucket: The bucket's name.
            key: The object's key.
            version: The version to read. Defaults to the latest.
            start: The offset of the first byte. A negative `start` without `stop` counts from the end.
            stop: The offset after the last byte. Defaults to the end.

        Returns:
            The bytes in `pieces`, with the object's version, content type, size and the range that was read.

        Raises:
            NotFound: The bucket, object or version does not exist.
            RangeNotSatisfiable: The range starts beyond the last byte.
            Unavailable: The stored bytes are corrupt.
        """
        return self._call_raw(
            "get_object", bucket=bucket, key=key, version=version, range=_range(start, stop)
        )

    def object_meta(self, bucket: str, key: str, version: int | None = None) -> models.ObjectMeta:
        """Get an object's metadata without reading its bytes.

        Args:
            bucket: The bucket's name.
            key: The object's key.
            version: The version to read. Defaults to the latest.

        Returns:
            The version number, hash, size, content type and creation time.

        Raises:
            NotFound: The bucket, object or version does not exist.
        """
        return self._call_raw("object_meta", bucket=bucket, key=key, version=version)

    def list_objects(
        self, bucket: str, prefix: str = "", *, limit: int = 100, after: str | None = None
    ) -> models.Objects:
        """List one page of a bucket's objects in their latest versions, sorted by key.

        Args:
            bucket: The bucket's name.
            prefix: Only keys that start with this literal text.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `objects` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The bucket does not exist.
        """
        return self._call_raw("list_objects", bucket=bucket, prefix=prefix, limit=limit, after=after)

    def object_history(self, bucket: str, key: str, *, limit: int = 100, after: int = 0) -> models.Versions:
        """List one page of an object's versions, oldest first.

        Args:
            bucket: The bucket's name.
            key: The object's key.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `versions` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The bucket or object does not exist.
        """
        return self._call_raw("object_history", bucket=bucket, key=key, limit=limit, after=after)

    def _call_raw(self, operation: str, **fields: Any) -> Any:
        return self._transport.call(operation, request_json(operation, fields))

    def _put(self, operation: str, data: bytes | BinaryIO, **fields: Any) -> Any:
        if isinstance(data, bytearray | memoryview):
            data = bytes(data)
        if not isinstance(data, bytes) and not hasattr(data, "read"):
            raise InvalidRequest("body: expected bytes or a file opened in binary mode")
        return self._transport.call(operation, strict_json(fields), data)


def _range(start: int | None, stop: int | None) -> str | None:
    from tessera.data.files import byte_ranges  # imported lazily: most programs never read bytes

    try:
        return byte_ranges.header_for(start, stop)
    except ValueError as error:
        raise InvalidRequest(f"invalid byte range (`start`, `stop`): {error}") from error


def _joined(content: models.Content) -> bytes:
    """Join the content's pieces into one bytes object.

    Each piece is freed once it has been copied, to limit peak memory.
    """
    pieces = content.pieces
    if len(pieces) == 1:
        return pieces[0]
    buffer = io.BytesIO()
    for index in range(len(pieces)):
        buffer.write(pieces[index])
        pieces[index] = b""
    return buffer.getvalue()
