"""Operations that describe and read a search result: a stored JSON record or file."""

from __future__ import annotations

import hashlib
from typing import Final

from tessera.access.grants import Caller, require_store_scope
from tessera.core.errors import NotFound
from tessera.core.limits import RECORD_BYTES_MAX
from tessera.core.runtime import Runtime
from tessera.core.text import text_slices
from tessera.core.times.timestamps import rfc3339
from tessera.data.files import buckets, stored_blobs
from tessera.data.files.rows import BucketRow, ObjectRow
from tessera.data.recall.index import IN_BUCKET, IN_STORE
from tessera.data.recall.models import Noun, NounRef, NounText, NounVersion, ReadNoun
from tessera.data.recall.rows import SliceRow
from tessera.data.records import dead_ends
from tessera.data.records.rows import RecordHeadRow
from tessera.storage.port import Transaction

VERSIONS_SHOWN_MAX: Final = 20  # the latest versions listed for a record or object

_UTF8_BYTES_MAX = 4  # per character


def noun(tx: Transaction, runtime: Runtime, caller: Caller, request: NounRef) -> Noun:
    """Return the metadata and recent versions of a stored JSON record or file, without its content."""
    require_store_scope(caller)
    bucket, version = _head(tx, caller, request)
    if bucket is not None:
        params = dict(bucket=bucket.bucket, key=request.key)
        row: ObjectRow = tx.one("object_version", **params, version=version)
        sha256 = row.sha256
        content_type = row.content_type
        statement = "object_lasts"
    else:
        params = dict(store=request.place, key=request.key)
        value: SliceRow = tx.one("record_slice", **params, version=version, first=0, length=RECORD_BYTES_MAX)
        sha256 = hashlib.sha256(value.bytes).hexdigest()
        content_type = "application/json"
        statement = "record_lasts"
    recent = tx.all(statement, **params, limit=VERSIONS_SHOWN_MAX)
    home = IN_STORE if bucket is None else IN_BUCKET
    title = tx.one("noun_title", in_bucket=home, place=request.place, key=request.key)
    return Noun(
        ref=f"{request.place}/{request.key}",
        store=request.place if bucket is None else None,
        bucket=None if bucket is None else request.place,
        title=request.key if title is None else title.value,
        content_type=content_type,
        size=recent[0].size,
        sha256=sha256,
        version=version,
        created_at=rfc3339(recent[0].created_at),
        versions=[NounVersion(entry.version, entry.size, rfc3339(entry.created_at)) for entry in recent],
    )


def read_noun(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadNoun) -> NounText:
    """Read part of a noun (a stored JSON record or file) as text.

    A file is verified against its hash first. The content must be UTF-8. To read a binary file, use
    `get_object`.
    """
    require_store_scope(caller)
    bucket, head = _head(tx, caller, request)
    length = request.length + _UTF8_BYTES_MAX  # read extra bytes to complete the last character
    if bucket is not None:
        row = buckets.require_version(tx, bucket, request.key, request.version)
        version = row.version
        size = row.size
        blob = stored_blobs.require_blob(tx, row.sha256)
        data = b"".join(stored_blobs.read_verified(tx, blob, request.first, length))
    else:
        params = dict(store=request.place, key=request.key, first=request.first, length=length)
        value: SliceRow | None = tx.one("record_slice", **params, version=request.version or head)
        if value is None:
            raise NotFound("the record version does not exist")
        version = value.version
        size = value.size
        data = value.bytes
    text = text_slices.decode_slice(data, request.length, request.first)
    text_bytes = len(text.encode())
    end = request.first + text_bytes
    return NounText(
        f"{request.place}/{request.key}",
        version,
        size,
        request.first,
        text_bytes,
        text,
        end if end < size else None,
    )


def _head(tx: Transaction, caller: Caller, request: NounRef) -> tuple[BucketRow | None, int]:
    """Look up a stored file or JSON record, and return `(bucket, latest version number)`.

    Only files are kept in buckets, so `bucket` is None for a record. Raises `NotFound` if nothing is found.
    """
    if request.home != "store":
        bucket: BucketRow | None = tx.one("bucket_named", name=request.place)
        latest = None if bucket is None else tx.one("object_head", bucket=bucket.bucket, key=request.key)
        if latest is not None:
            return bucket, latest.version
    if request.home != "bucket" and not dead_ends.is_hidden(tx, caller, request.place, request.key):
        head: RecordHeadRow | None = tx.one("record_head", store=request.place, key=request.key)
        if head is not None:
            return None, head.version
    raise NotFound("the record or object does not exist")
