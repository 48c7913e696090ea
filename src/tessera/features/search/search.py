"""The `search` operation, which merges the matches of the index with those of a scan.

Results, notes and feed items are not indexed. Writing them therefore costs nothing extra, and erasure and
retention have no copy to remove.
"""

from __future__ import annotations

from typing import Final

from tessera.core.limits import QUERY_CHARS_MAX
from tessera.core.names import is_own_store
from tessera.core.runtime import Runtime
from tessera.features.access.grants import Caller
from tessera.features.search import indexed_hits, scanned_hits
from tessera.features.search.models import Search, SearchHit, SearchHits
from tessera.features.search.scan import Scan
from tessera.storage.port import Transaction

_STRONG_SHARE: Final = 0.5  # of the best score


def search(tx: Transaction, runtime: Runtime, caller: Caller, request: Search) -> SearchHits:
    """Search results, records, files, reflexes, dead ends, notes and feed items, best match first.

    A result is found by its task's title, input, output and notes. Failures with one cause are one hit, and
    are omitted once a retry has succeeded. A key without the `store` scope finds only results and notes.

    One call reads the newest 12,000 results, notes and feed items, or 16 MiB of them, divided evenly among
    the queues and feeds. If any are left, `next` continues the search.
    """
    has_store = "store" in caller.scopes
    query = _shortened(request.query.strip())
    if not query:
        return SearchHits([], has_store, None, 0)
    limit = request.limit
    scan = Scan(tx, caller, request.after)
    items = list(scanned_hits.read(tx, scan))
    found = scanned_hits.find(tx, caller, query, [item for item in items if not item.is_own], limit)
    if has_store and not request.after:
        found += indexed_hits.find(tx, runtime, caller, query, limit)

    hits = _best([hit for hit in found if not _is_own_record(hit)], limit)
    if room := limit - len(hits):
        own = scanned_hits.find(tx, caller, query, [item for item in items if item.is_own], room)
        hits += _best([*own, *filter(_is_own_record, found)], room)
    return SearchHits(hits, has_store, scan.next, len(items))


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
