"""The `search_nouns` operation, which finds stored JSON records and files by their text."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_store_scope
from tessera.core.documents import lenient
from tessera.core.failures.causes import cause_of
from tessera.core.limits import SLICE_BYTES_DEFAULT
from tessera.core.names import is_own_store
from tessera.core.runtime import Runtime
from tessera.data.files import buckets
from tessera.data.files.rows import ChunkRow
from tessera.data.recall import candidates, excerpts, file_ends, lookups, redacted, relevance, summaries
from tessera.data.recall.index import IN_STORE
from tessera.data.recall.models import Nouns, NounScent, SearchNouns
from tessera.data.recall.relevance import Document, Ranked, Text
from tessera.data.recall.rows import FoundNoun
from tessera.data.recall.terms import Role, Term, as_prefixes, parse
from tessera.data.recall.words import folded
from tessera.data.records import dead_ends
from tessera.storage.port import Transaction

_ON_TOPIC_SHARE: Final = 0.5  # with less of the query, a document never displaces Tessera's own records


def search_nouns(tx: Transaction, runtime: Runtime, caller: Caller, request: SearchNouns) -> Nouns:
    """Search stored JSON records and files by text, and return short previews, best match first.

    Words match by their stems, and rare words count most. If nothing matches, the words are matched as
    prefixes. Unless `store` names them, Tessera's own records follow other documents on the subject, and
    dead tasks with the same cause are one result.

    Each preview is redacted, and has at most 150 tokens. Fails with `not_found` if `bucket` does not exist.
    """
    require_store_scope(caller)
    if request.bucket is not None:
        buckets.require_bucket(tx, request.bucket)
    terms = parse(request.query)
    if not terms:
        return Nouns(nouns=[])
    return Nouns(
        _search(tx, caller, request, terms)
        or _search(tx, caller, request, as_prefixes(terms))
        or _named_by_stop_word(tx, caller, request, terms)
    )


def _named_by_stop_word(
    tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]
) -> list[NounScent]:
    """Find documents whose whole key or title is one of the query's stop words, such as `about`."""
    names = {term.written for term in terms if term.role is Role.STOP_WORD}
    if not names:
        return []
    found = _search(tx, caller, request, [replace(term, role=Role.WORD) for term in terms])
    return [hit for hit in found if names & {folded(hit.title), folded(hit.ref.partition("/")[2])}]


def _search(tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]) -> list[NounScent]:
    terms = lookups.weighed(tx, "find_noun_counts", terms, queues=dead_ends.queues_of(caller))
    if not any(term.is_known for term in terms):
        return []
    rows = candidates.find(tx, caller, request, terms)
    ranked = relevance.rank(terms, [Document(Text(f"{row.title} {row.key}"), Text(row.text)) for row in rows])
    if request.store is None:
        ranked = _knowledge_first(rows, _one_per_cause(rows, ranked))
    return [_result(tx, rows[hit.index], terms, hit.score) for hit in ranked[: request.limit]]


def _one_per_cause(rows: Sequence[FoundNoun], ranked: Sequence[Ranked]) -> list[Ranked]:
    best: dict[str | int, Ranked] = {}
    for hit in ranked:
        best.setdefault(_cause(rows[hit.index]) or hit.index, hit)
    return list(best.values())


def _cause(row: FoundNoun) -> str | None:
    tombstone = lenient.decode(row.tombstone, dict[str, Any]) if row.tombstone else None
    error = (tombstone or {}).get("last_error")
    return cause_of(error) if isinstance(error, str) else None


def _knowledge_first(rows: Sequence[FoundNoun], ranked: Sequence[Ranked]) -> list[Ranked]:
    """Rank Tessera's own records after the other documents with every word, or else after the best one."""
    own = {index for index, row in enumerate(rows) if row.in_bucket == IN_STORE and is_own_store(row.place)}
    knowledge = [hit for hit in ranked if hit.index not in own]
    on_topic = [hit for hit in knowledge if hit.share >= _ON_TOPIC_SHARE]
    preceding = [hit for hit in on_topic if hit.share == 1] or on_topic[:1]
    ceiling = min((hit.score for hit in preceding), default=1.0)
    lowered = [replace(hit, score=min(hit.score, ceiling)) for hit in ranked if hit.index in own]
    return sorted([*knowledge, *lowered], key=lambda hit: -hit.score)


def _result(tx: Transaction, row: FoundNoun, terms: Sequence[Term], score: float) -> NounScent:
    shown = redacted.redacted_text(tx, row)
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
        ends = file_ends.of_blob(tx, row.sha256)
        return file_ends.offset_in_file(excerpts.locate(ends, passage), row.size)
    value: ChunkRow | None = tx.one("record_bytes", store=row.place, key=row.key)
    return 0 if value is None else excerpts.locate(value.bytes, passage)
