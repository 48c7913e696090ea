"""Operations that find stored JSON records and files (nouns) by their text, and read what was found.

A search returns previews (`NounScent`). A noun's *place* is its record store or bucket. Tessera's *own*
records include a *tombstone* for each task that has failed for good, and rank below the user's documents.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_store_scope
from tessera.core.documents import lenient
from tessera.core.error_causes import cause_of
from tessera.core.errors import NotFound
from tessera.core.limits import RECORD_BYTES_MAX, SLICE_BYTES_DEFAULT
from tessera.core.names import is_own_store
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.data.files import blobs, objects
from tessera.data.files.rows import BucketRow, ChunkRow, ObjectRow
from tessera.data.recall import excerpts, index, relevance, summaries
from tessera.data.recall.index import IN_BUCKET, IN_STORE
from tessera.data.recall.models import (
    Noun,
    NounRef,
    Nouns,
    NounScent,
    NounText,
    NounVersion,
    ReadNoun,
    SearchNouns,
)
from tessera.data.recall.relevance import Document, Ranked, Text
from tessera.data.recall.rows import FoundNoun, SliceRow
from tessera.data.recall.terms import Role, Term, as_prefixes, folded, parse
from tessera.data.records import dead_ends
from tessera.data.records.rows import RecordHeadRow
from tessera.storage.port import Transaction

_ON_TOPIC_SHARE: Final = 0.5  # with less of the query, a document never displaces Tessera's own records
VERSIONS_SHOWN_MAX: Final = 20  # the latest versions listed for a record or object
_UTF8_BYTES_MAX = 4  # per character


def search_nouns(tx: Transaction, runtime: Runtime, caller: Caller, request: SearchNouns) -> Nouns:
    """Search stored JSON records and files by text, and return short previews, best match first.

    Words match by their stems, and rare words count most. If nothing matches, the words are matched as
    prefixes. Unless `store` names them, Tessera's own records follow other documents on the subject, and
    dead tasks with the same cause are one result.

    Each preview is redacted, and has at most 150 tokens. Fails with `not_found` if `bucket` does not exist.
    """
    require_store_scope(caller)
    if request.bucket is not None:
        objects.require_bucket(tx, request.bucket)
    terms = parse(request.query)
    if not terms:
        return Nouns(nouns=[])
    return Nouns(
        _search(tx, caller, request, terms)
        or _search(tx, caller, request, as_prefixes(terms))
        or _named_by_stop_word(tx, caller, request, terms)
    )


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
        row = objects.require_version(tx, bucket, request.key, request.version)
        version = row.version
        size = row.size
        blob = blobs.require_blob(tx, row.sha256)
        data = b"".join(blobs.read_verified(tx, blob, request.first, length))
    else:
        params = dict(store=request.place, key=request.key, first=request.first, length=length)
        value: SliceRow | None = tx.one("record_slice", **params, version=request.version or head)
        if value is None:
            raise NotFound("the record version does not exist")
        version = value.version
        size = value.size
        data = value.bytes
    text = text_sizes.decode_slice(data, request.length, request.first)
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


def _named_by_stop_word(
    tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]
) -> list[NounScent]:
    """Find documents whose whole key or title is one of the query's stop words, such as `about`."""
    names = {term.written for term in terms if term.role is Role.STOP_WORD}
    if not names:
        return []
    hits = _search(tx, caller, request, [replace(term, role=Role.WORD) for term in terms])
    return [hit for hit in hits if names & {folded(hit.title), folded(hit.ref.partition("/")[2])}]


def _search(tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]) -> list[NounScent]:
    terms = relevance.weighed_in_index(tx, "find_noun_counts", terms, queues=dead_ends.queues_of(caller))
    if not any(term.is_known for term in terms):
        return []
    rows = relevance.find_candidates(tx, caller, request, terms)
    ranked = relevance.rank(terms, [Document(Text(f"{row.title} {row.key}"), Text(row.text)) for row in rows])
    if request.store is None:
        ranked = _user_documents_first(rows, _one_per_cause(rows, ranked))
    return [_result(tx, rows[hit.index], terms, hit.score) for hit in ranked[: request.limit]]


def _one_per_cause(rows: Sequence[FoundNoun], ranked: Sequence[Ranked]) -> list[Ranked]:
    """Keep only the best hit among the failed tasks whose errors have the same cause."""
    best: dict[str | int, Ranked] = {}
    for hit in ranked:
        best.setdefault(_cause(rows[hit.index]) or hit.index, hit)
    return list(best.values())


def _cause(row: FoundNoun) -> str | None:
    tombstone = lenient.decode(row.tombstone, dict[str, Any]) if row.tombstone else None
    error = (tombstone or {}).get("last_error")
    return cause_of(error) if isinstance(error, str) else None


def _user_documents_first(rows: Sequence[FoundNoun], ranked: Sequence[Ranked]) -> list[Ranked]:
    """Rank Tessera's own records after the other documents with every word, or else after the best one."""
    own_indexes = {
        index for index, row in enumerate(rows) if row.in_bucket == IN_STORE and is_own_store(row.place)
    }
    user_hits = [hit for hit in ranked if hit.index not in own_indexes]
    on_topic = [hit for hit in user_hits if hit.share >= _ON_TOPIC_SHARE]
    preceding = [hit for hit in on_topic if hit.share == 1] or on_topic[:1]
    ceiling = min((hit.score for hit in preceding), default=1.0)
    lowered = [replace(hit, score=min(hit.score, ceiling)) for hit in ranked if hit.index in own_indexes]
    return sorted([*user_hits, *lowered], key=lambda hit: -hit.score)


def _result(tx: Transaction, row: FoundNoun, terms: Sequence[Term], score: float) -> NounScent:
    shown = excerpts.redacted_text(tx, row)
    excerpt = summaries.excerpt(shown.title, shown.text, terms)
    summary = excerpt.summary
    first = 0
    if excerpt.passage and (excerpt.skips_start or row.size > SLICE_BYTES_DEFAULT):
        first = _offset(tx, row, excerpt.passage)
    if first > SLICE_BYTES_DEFAULT // 2:  # a default read from the start may not reach the passage's end
        summary = summaries.fitted(shown.title, summaries.offset_mark(first) + summary)
    return NounScent(
        ref=f"{row.place}/{row.key}",
        store=None if row.in_bucket else row.place,
        bucket=row.place if row.in_bucket else None,
        title=shown.title,
        summary=summary,
        tokens=summaries.tokens(shown.title, summary),
        size=row.size,
        sha256=row.sha256,
        version=row.version,
        score=score,
        first=first,
    )


def _offset(tx: Transaction, row: FoundNoun, passage: str) -> int:
    """Return the byte offset of a passage in the stored record or file."""
    if row.in_bucket:
        ends = index.ends_of_blob(tx, row.sha256)
        return index.offset_in_file(excerpts.locate(ends, passage), row.size)
    value: ChunkRow | None = tx.one("record_bytes", store=row.place, key=row.key)
    return 0 if value is None else excerpts.locate(value.bytes, passage)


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
