"""The `search` operation, which merges the matching items with the matching documents."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.errors import TesseraError
from tessera.core.limits import QUERY_CHARS_MAX
from tessera.core.names import is_own_store
from tessera.core.runtime import Runtime
from tessera.search import document_hits, indexing, item_hits
from tessera.search.item_hits import ItemCandidates
from tessera.search.models import Search, SearchHit, SearchHits
from tessera.storage.operations import Operation, ReadStep
from tessera.storage.port import Transaction

_STRONG_SHARE: Final = 0.5  # of the best score


def search(request: Search, log: object = None) -> Operation[SearchHits]:
    """Search results, records, files, reflexes, dead ends, notes and feed items, best match first.

    A result is found by its task's title, input, output and notes. Failures with one cause are one hit, and
    are omitted once a retry has succeeded. A key without the `store` scope finds only results and notes.
    """
    found: SearchHits | None = yield ReadStep(Guarded(_search_unless_behind), request)
    if found is None:
        with suppress(TesseraError):  # the store may be read-only, older or busy, which only slows the search
            yield from indexing.catch_up()
        found = yield ReadStep(Guarded(_search), request)
    return found


def _search_unless_behind(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Search
) -> SearchHits | None:
    return None if request.query.strip() and indexing.is_due(tx) else _search(tx, runtime, caller, request)


def _search(tx: Transaction, runtime: Runtime, caller: Caller, request: Search) -> SearchHits:
    has_store = "store" in caller.scopes
    query = _shortened(request.query.strip())
    if not query:
        return SearchHits([], has_store, None)
    limit = request.limit
    candidates = ItemCandidates(tx, caller, query)
    found = item_hits._find_items(tx, caller, candidates, limit, own=False)
    if has_store:
        found += document_hits._find_documents(tx, runtime, caller, query, limit)

    hits = _best([hit for hit in found if not _is_own_record(hit)], limit)
    if room := limit - len(hits):
        own = item_hits._find_items(tx, caller, candidates, room, own=True)
        hits += _best([*own, *filter(_is_own_record, found)], room)
    return SearchHits(hits, has_store, None)


def _shortened(query: str) -> str:
    """Remove the middle of a long query, because a traceback ends with its error."""
    half = QUERY_CHARS_MAX // 2
    return query if len(query) <= QUERY_CHARS_MAX else f"{query[: half - 1]}\n{query[-half:]}"


def _is_own_record(hit: SearchHit) -> bool:
    return hit.kind == "record" and is_own_store(hit.ref.partition("/")[0])


def _best(hits: list[SearchHit], limit: int) -> list[SearchHit]:
    """Choose and order the best hits.

    The best of each kind comes first if it is strong, so that many results cannot hide the one runbook.
    Among those, the dead end is last.
    """
    ranked = sorted(hits, key=lambda hit: -hit.score)
    best = {hit.kind: hit for hit in reversed(ranked) if hit.score >= _STRONG_SHARE * ranked[0].score}
    leaders = [hit for hit in ranked if hit is best.get(hit.kind)][:limit]
    leaders.sort(key=lambda hit: hit.kind == "dead_end")
    return [*leaders, *(hit for hit in ranked if hit not in leaders)][:limit]
