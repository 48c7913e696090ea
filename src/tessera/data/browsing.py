"""Read-only queries for the web UI's pages of the store. They are not part of the public API.

The store holds versioned JSON *records*, versioned files (*objects*) in buckets, *blobs* that are addressed
by their hash, and *feeds*, which are append-only lists of JSON documents.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, require_store_scope
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound
from tessera.core.runtime import Runtime
from tessera.data.files.objects import require_bucket
from tessera.data.files.rows import ObjectRow
from tessera.data.recall.rows import NamedFileRow
from tessera.data.records import dead_ends
from tessera.data.records.rows import FeedExcerptRow, FeedRow, RecordVersionRow
from tessera.storage.port import Transaction

EXCERPT_CHARS_MAX: Final = 16_000
NAMES_SEARCHED_MAX: Final = 100
BUCKETS_SEARCHED_MAX: Final = 20  # besides those that the document names
# A string value in canonical JSON that could be a key, a hash, a bucket or `bucket/key`.
_REFERENCE: Final = re.compile(r'(?<![^:,\[])"([\w.:/-]{1,330})"(?!:)', re.ASCII)


class Older(Struct, frozen=True):
    """A request for the versions or feed items below the number `before`, newest first.

    `place` is a record store, a bucket or a feed. A feed has no `key`.
    """

    place: str
    key: str
    before: int
    limit: int


def record_versions(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Older
) -> list[RecordVersionRow]:
    """List a record's versions, newest first."""
    require_store_scope(caller)
    if dead_ends.is_hidden(tx, caller, request.place, request.key):
        return []
    page = dict(key=request.key, before=request.before, limit=request.limit)
    return tx.all("record_versions_before", store=request.place, **page)


def object_versions(tx: Transaction, runtime: Runtime, caller: Caller, request: Older) -> list[ObjectRow]:
    """List an object's versions, newest first."""
    require_store_scope(caller)
    page = dict(key=request.key, before=request.before, limit=request.limit)
    return tx.all("object_versions_before", bucket=require_bucket(tx, request.place).bucket, **page)


def feed_items(tx: Transaction, runtime: Runtime, caller: Caller, request: Older) -> list[FeedExcerptRow]:
    """List a feed's items, newest first."""
    require_store_scope(caller)
    feed: FeedRow | None = tx.one("feed_named", name=request.place)
    if feed is None:
        raise NotFound("the feed does not exist")
    return tx.all(
        "feed_items_before",
        feed=feed.feed,
        chars=EXCERPT_CHARS_MAX,
        before=request.before,
        limit=request.limit,
    )


def files_named_in(tx: Transaction, runtime: Runtime, caller: Caller, document: str) -> list[NamedFileRow]:
    """List the blobs and objects whose hash or key is a string in a JSON document.

    If a key is in a bucket that the document also names, the same key in other buckets is omitted.
    """
    require_store_scope(caller)
    parts = (part for reference in _REFERENCE.findall(document) for part in reference.split("/"))
    names = list(dict.fromkeys(filter(None, parts)))[:NAMES_SEARCHED_MAX]
    if not names:
        return []
    files: list[NamedFileRow] = tx.all("files_named", names=json_text(names), buckets=BUCKETS_SEARCHED_MAX)
    located = {file.key for file in files if file.bucket in names}
    return [file for file in files if file.bucket in names or file.key not in located]
