"""The ranked part of `tessera search`, which covers results and stored data."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from tessera import models
from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.core.errors import NotFound

if TYPE_CHECKING:
    from tessera.library import Tessera

_CLOSE_SCORE_MIN = 0.5


def find(store: Tessera, query: str, limit: int, after: str | None = None) -> models.SearchHits:
    """Run a search. Without `--json`, continue until a hit is close, and say first if less was ranked.

    Raise `NotFound` with advice if the service does not have the operation.
    """
    found = _page(store, query, limit, after)
    while found.next and not options.wants_json() and _has_no_close_hit(found):
        options.hint(f"{found.coverage(after)} No close match yet; continuing.")
        older = _page(store, query, limit, found.next)
        hits = sorted([*found.hits, *older.hits], key=lambda hit: -hit.score)[:limit]
        found = replace(older, hits=hits, scanned=found.scanned and found.scanned + (older.scanned or 0))
    if coverage := found.coverage(after):
        options.hint(coverage)
    return found


def _has_no_close_hit(found: models.SearchHits) -> bool:
    return all(hit.score < _CLOSE_SCORE_MIN for hit in found.hits)


def _page(store: Tessera, query: str, limit: int, after: str | None) -> models.SearchHits:
    try:
        return store.search(query, limit=limit, after=after)
    except NotFound:
        raise NotFound(
            "the service is too old to rank results and stored data. Upgrade it, or search its records and "
            f"files:\n  {command('records', 'search', *_words(query))}"
        ) from None


def explain(found: models.SearchHits, query: str, after: str | None = None) -> None:
    """Say what a search has left out, or that it has found nothing good."""
    if not (found.hits or after):
        options.hint("Results and notes were searched too, and so was the stored data that you may read.")
    elif found.hits and _has_no_close_hit(found):
        options.hint("Nothing matches closely. Each hit has only some of the words.")
    if not found.store_searched:
        options.hint("Stored data and dead ends were not searched: the API key lacks the `store` scope.")
    if found.next:
        older = command("search", "--ranked", "--after", found.next, *_words(query))
        options.hint(f"To search older results, notes and feed items:\n  {older}")


def _words(query: str) -> list[str]:
    line = " ".join(query.split())
    return ["--", line] if line.startswith("-") else [line]
