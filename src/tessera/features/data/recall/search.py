"""Operations that search and read stored JSON records, files and saved procedures.

Data is indexed in the transaction that stores it, so search results are always up to date.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, TypeVar

import msgspec
from msgspec import Raw

from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.limits import RECORD_BYTES_MAX
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.text import text_slices
from tessera.core.times.timestamps import rfc3339
from tessera.features.access import grants
from tessera.features.access.grants import Caller
from tessera.features.data.files import buckets, stored_blobs
from tessera.features.data.files.rows import BucketRow, ChunkRow, ObjectRow
from tessera.features.data.recall import index_words, summaries
from tessera.features.data.recall.index import IN_BUCKET, IN_STORE
from tessera.features.data.recall.index_words import Phrase
from tessera.features.data.recall.models import (
    DeadEnd,
    MatchReflex,
    Noun,
    NounRef,
    Nouns,
    NounScent,
    NounText,
    NounVersion,
    ReadNoun,
    Recalled,
    ReflexMatch,
    SearchNouns,
)
from tessera.features.data.recall.rows import FoundNoun, ReflexRow, SliceRow
from tessera.features.data.recall.similarity import SIMILARITY_MIN, best_score
from tessera.features.data.records import dead_ends
from tessera.features.data.records.rows import RecordHeadRow
from tessera.storage.port import Transaction

SIMILARITY_CANDIDATES_MAX: Final = 64  # index candidates that are scored for similarity to a query
VERSIONS_SHOWN_MAX: Final = 20  # the latest versions listed for a record or object

_UTF8_BYTES_MAX = 4  # per character
T = TypeVar("T")


def search_nouns(tx: Transaction, runtime: Runtime, caller: Caller, request: SearchNouns) -> Nouns:
    """Search stored JSON records and files by text, and return short previews, best match first.

    Results that contain all words of the query come first. If there are too few, results that contain any
    word are added. If there are still no results, the words are matched as prefixes.

    Each preview has at most 150 tokens. Fails with `not_found` if the request's `bucket` does not exist.
    """
    grants.require_store_scope(caller)
    if request.bucket is not None:
        buckets.require_bucket(tx, request.bucket)
    terms = index_words.phrases(request.query)
    if not terms:
        return Nouns(nouns=[])
    found = _search(tx, caller, request, terms, every=True)
    if len(found) < request.limit and len(loose := index_words.loosened(terms)) > 1:
        terms = loose
        found = _search(tx, caller, request, terms, every=False)
    if not found:
        found = _search(
            tx, caller, request, [Phrase(phrase.term, True, phrase.pieces) for phrase in terms], every=False
        )
    best = max((row.rank for row in found), default=0.0)
    nouns = [_search_result(row, terms, best) for row in found]
    return Nouns(nouns=sorted(nouns, key=lambda noun: (-noun.score, noun.ref)))


def noun(tx: Transaction, runtime: Runtime, caller: Caller, request: NounRef) -> Noun:
    """Return the metadata and recent versions of a stored JSON record or file, without its content."""
    grants.require_store_scope(caller)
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
    grants.require_store_scope(caller)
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


def match_reflex(tx: Transaction, runtime: Runtime, caller: Caller, request: MatchReflex) -> Recalled:
    """Search for reflexes (saved procedures) and failed tasks that resemble `request.query`.

    A reflex is matched on its `trigger`, which describes when to use it. A dead task is matched on its kind,
    input and error. A dead task is omitted if it was requeued and then succeeded.
    """
    grants.require_store_scope(caller)
    query = index_words.folded(request.query)
    terms = index_words.loosened(index_words.phrases(request.query))
    if not terms:
        return Recalled(matches=[], warnings=[])
    exact: list[ReflexRow] = tx.all("step_for", text=query, limit=request.limit)
    queues = dead_ends.queues_of(caller)
    known = {row.value for row in tx.all("reflex_words_known", phrases=_terms_json(terms), queues=queues)}
    misspelt = index_words.parts(
        [piece for phrase in terms if phrase.term not in known for piece in phrase.pieces]
    )
    found = [phrase for phrase in terms if phrase.term in known]
    steps = [*exact, *_candidates(tx, "find_steps", found, "find_steps_by_parts", misspelt)]
    failures = _candidates(tx, "find_dead_ends", found, "find_dead_ends_by_parts", misspelt, queues=queues)
    return Recalled(
        matches=_first_present((_match(tx, *pair) for pair in _ranked(query, steps)), request.limit),
        warnings=_first_present((_warning(tx, *pair) for pair in _ranked(query, failures)), request.limit),
    )


def _search(
    tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Phrase], *, every: bool
) -> list[FoundNoun]:
    return tx.all(
        "find_nouns",
        phrases=_terms_json(terms),
        every=int(every),
        queues=dead_ends.queues_of(caller),
        store=request.store,
        bucket=request.bucket,
        anywhere=int(request.store is None and request.bucket is None),
        limit=request.limit,
    )


def _terms_json(terms: Sequence[Phrase]) -> str:
    return json_text([(phrase.term, "*" if phrase.is_prefix else "") for phrase in terms])


def _search_result(row: FoundNoun, terms: Sequence[Phrase], best: float) -> NounScent:
    scent = summaries.scent(row.title, row.key, row.text, terms)
    return NounScent(
        ref=f"{row.place}/{row.key}",
        store=None if row.in_bucket else row.place,
        bucket=row.place if row.in_bucket else None,
        title=row.title,
        summary=scent.summary,
        tokens=scent.tokens,
        size=row.size,
        sha256=row.sha256,
        version=row.version,
        score=summaries.score(scent.share, row.rank, best),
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


def _candidates(
    tx: Transaction,
    by_words: str,
    found: Sequence[Phrase],
    by_parts: str,
    misspelt: list[str],
    **filters: object,
) -> list[ReflexRow]:
    """Search the index by whole words and by trigrams, and return the unscored matches.

    Args:
        tx: The transaction.
        by_words: The name of the SQL statement that searches by whole words.
        found: The query's words that occur in the index.
        by_parts: The name of the SQL statement that searches by trigrams.
        misspelt: The query's remaining words, which may be typos, split into trigrams.
        **filters: Further parameters of both statements.
    """
    rows: list[ReflexRow] = []
    if found:
        rows += tx.all(by_words, phrases=_terms_json(found), limit=SIMILARITY_CANDIDATES_MAX, **filters)
    if misspelt:
        rows += tx.all(by_parts, parts=json_text(misspelt), limit=SIMILARITY_CANDIDATES_MAX, **filters)
    return rows


def _ranked(query: str, candidates: Sequence[ReflexRow]) -> list[tuple[str, float]]:
    scored = {row.key: best_score(query, row.text) for row in candidates}
    similar = [(key, score) for key, score in scored.items() if score >= SIMILARITY_MIN]
    return sorted(similar, key=lambda item: (-item[1], item[0]))


def _first_present(items: Iterable[T | None], limit: int) -> list[T]:
    return list(islice((item for item in items if item is not None), limit))


def _match(tx: Transaction, key: str, score: float) -> ReflexMatch | None:
    value = _value(tx, REFLEXES, key)
    return (
        None if value is None else ReflexMatch(key=key, step=value["step"], score=score, exact=score == 1.0)
    )


def _warning(tx: Transaction, key: str, score: float) -> DeadEnd | None:
    """Return a warning about the permanently failed task with id `key`, to show in search results.

    Return None if the task has since succeeded on a retry, or if its failure record is missing or damaged.
    """
    value = _value(tx, TOMBSTONES, key)
    if value is None or tx.one("succeeded_since", task_id=key).value:
        return None
    kind, error = (msgspec.json.decode(value[name]) for name in ("kind", "last_error"))
    return DeadEnd(task_id=key, kind=kind, error=error and redact(error), score=score)


def _value(tx: Transaction, store: str, key: str) -> dict[str, Raw] | None:
    """Return the fields of a record's value, or None if the record is missing or damaged."""
    row: ChunkRow | None = tx.one("record_bytes", store=store, key=key)
    return None if row is None else lenient.decode(row.bytes, dict[str, Raw])
