"""Read feeds, buckets, objects and the list of blobs for an export.

The contents of blobs and objects are fetched separately, with `get_blob`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.models import raw
from tessera.core.times.timestamps import rfc3339
from tessera.maintenance.entries import (
    BUILT_IN_BUCKETS,
    BucketEntry,
    ErasedEntry,
    FeedHeadEntry,
    ItemEntry,
    ObjectEntry,
)
from tessera.maintenance.rows import ExportedItem, ExportedObject
from tessera.storage.port import Transaction

Pages = Iterator[tuple[str, Sequence[object]]]  # each cursor, with the entries that end at it

_ROWS_PER_READ: Final = 250
_INLINE_PAYLOAD_BYTES_MAX: Final = 16 << 10  # a larger payload is read on its own


def _feeds(tx: Transaction, after: str) -> Pages:
    """Yield the items of each feed (an append-only stream) in order.

    A feed's last item may be followed by a `FeedHeadEntry`, which says where the numbering continues. That is
    needed if restoring a backup made the numbers skip ahead.
    """
    feed, _, last = after.partition("/")
    number = _cursor_number(feed)
    cursor = _cursor_number(last)
    page = dict(bytes=_INLINE_PAYLOAD_BYTES_MAX, limit=_ROWS_PER_READ)
    row: ExportedItem
    while rows := tx.all("exported_items", feed=number, cursor=cursor, **page):
        for row in rows:
            previous = cursor if row.feed == number else 0
            number = row.feed
            cursor = row.cursor
            payload = row.payload or tx.one("feed_items", feed=number, after=cursor - 1, limit=1).payload
            follows = UNSET if previous == cursor - 1 else previous
            item = ItemEntry(row.name, cursor, raw(payload), rfc3339(row.published_at), follows)
            has_jumped = row.is_last and row.head > cursor
            yield (
                f"{number}/{cursor}",
                [item, FeedHeadEntry(row.name, row.head, cursor)] if has_jumped else [item],
            )


def _buckets(tx: Transaction, after: str) -> Pages:
    """Yield the buckets (named containers for files) to export.

    Every store has the built-in buckets, so those are skipped unless their description was edited.
    """
    while rows := tx.all("buckets_page", after=after, limit=_ROWS_PER_READ):
        for row in rows:
            if row.name not in BUILT_IN_BUCKETS:
                yield row.name, [BucketEntry(row.name, row.description, rfc3339(row.created_at))]
            elif row.description != BUILT_IN_BUCKETS[row.name]:
                yield row.name, [BucketEntry(row.name, row.description, None)]
        after = rows[-1].name


def _blobs(tx: Transaction, after: str) -> Pages:
    """Yield the hashes of the blobs that were stored directly, rather than as files in a bucket.

    Files in buckets are exported separately, with their content.
    """
    while rows := tx.all("blobs_to_check", after=after, limit=PAGE_MAX):
        for row in rows:
            yield row.sha256, [{"type": "blob", "sha256": row.sha256}] if row.stands_alone else []
        after = rows[-1].sha256


def _objects(tx: Transaction, after: str) -> Pages:
    """Yield every version of every object."""
    first, _, rest = after.partition("/")
    key, _, last = rest.rpartition("/")
    bucket = _cursor_number(first)
    version = _cursor_number(last)
    row: ExportedObject
    while rows := tx.all("exported_objects", bucket=bucket, key=key, version=version, limit=_ROWS_PER_READ):
        for row in rows:
            oldest = (row.version > 1 and (row.bucket, row.key) != (bucket, key)) or UNSET
            bucket = row.bucket
            key = row.key
            version = row.version
            at = rfc3339(row.created_at)
            entry = ObjectEntry(row.name, key, version, row.sha256, row.content_type, at, oldest)
            yield f"{bucket}/{key}/{version}", [entry]


def _erased(tx: Transaction, after: str) -> Pages:
    """Yield the last version numbers of erased records and objects."""
    while rows := tx.all("erased_versions_page", after=after, limit=PAGE_MAX):
        for row in rows:
            yield row.name_hash, [ErasedEntry(row.name_hash, row.version)]
        after = rows[-1].name_hash


def _cursor_number(cursor: str | None) -> int:
    """Parse a cursor as an integer.

    Return 0 for an empty cursor, and raise `NotFound` for an invalid cursor.
    """
    if not cursor:
        return 0
    if not (cursor.isascii() and cursor.isdigit() and len(cursor) < 19):
        raise NotFound("after: invalid cursor: pass the `next` value of the previous page")
    return int(cursor)
