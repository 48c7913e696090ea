"""Find records, files, reflexes and dead ends."""

from __future__ import annotations

from typing import Final

from tessera.access.grants import Caller
from tessera.core.credentials.redaction import redact
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.data.recall import redacted
from tessera.data.recall.models import MatchReflex, NounScent, ReflexMatch, SearchNouns
from tessera.data.recall.reflexes import match_reflex
from tessera.data.recall.search import search_nouns
from tessera.data.recall.summaries import fitted, offset_mark
from tessera.search import dead_end_hits, previews
from tessera.search.models import HitKind, SearchHit
from tessera.storage.port import Transaction

_KINDS: Final[dict[str | None, HitKind]] = {None: "file", REFLEXES: "reflex"}  # by the record store


def find(tx: Transaction, runtime: Runtime, caller: Caller, query: str, limit: int) -> list[SearchHit]:
    """Return the matches of a query in no order, each once."""
    nouns = search_nouns(tx, runtime, caller, SearchNouns(query, limit=limit)).nouns
    recalled = match_reflex(tx, runtime, caller, MatchReflex(query, limit))
    hits = [_document_hit(noun) for noun in nouns if noun.store != TOMBSTONES]
    hits += map(_reflex_hit, recalled.matches)
    best = {(hit.kind, hit.ref): hit for hit in sorted(hits, key=lambda hit: hit.score)}
    failures = {noun.ref.partition("/")[2]: 0.0 for noun in nouns if noun.store == TOMBSTONES}
    failures |= {warning.task_id: warning.score for warning in recalled.warnings}
    return [*best.values(), *dead_end_hits._dead_end_hits(tx, caller, query, failures)]


def _document_hit(noun: NounScent) -> SearchHit:
    title = previews.title(noun.title)
    summary = fitted(title, noun.summary.removeprefix(offset_mark(noun.first)))
    return SearchHit(_KINDS.get(noun.store, "record"), noun.ref, title, summary, noun.score, noun.first)


def _reflex_hit(match: ReflexMatch) -> SearchHit:
    title = previews.title(match.key)
    document = bytes(match.step).decode()
    step = redact(previews.plain(redacted.value_of(document)), document)
    return SearchHit("reflex", f"{REFLEXES}/{match.key}", title, fitted(title, step), match.score)
