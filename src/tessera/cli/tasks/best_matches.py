"""The ranked part of `tessera search`, which covers results and stored data."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING

import click

from tessera import models
from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

_CLOSE_SCORE_MIN = 0.5
_SLOW_SECONDS = 2
_SLOW = "Still searching. After many new results, one search takes longer, because it indexes them."


def _best_matches(store: Tessera, query: str, limit: int) -> models.SearchHits:
    """Run a search, and say so in a terminal if it takes long."""
    notice = threading.Timer(_SLOW_SECONDS, click.echo, [_SLOW], {"err": True})
    if sys.stderr.isatty():
        notice.start()
    try:
        return store.search(query, limit=limit)
    finally:
        notice.cancel()


def _explain_matches(found: models.SearchHits) -> None:
    """Say what a search has left out, or that it has found nothing good."""
    if not found.hits:
        options.hint("Results and notes were searched too, and so was the stored data that you may read.")
    elif all(hit.score < _CLOSE_SCORE_MIN for hit in found.hits):
        options.hint("Nothing matches closely. Each hit has only some of the words.")
    if not found.store_searched:
        options.hint("Stored data and dead ends were not searched: the API key lacks the `store` scope.")


def _words(query: str) -> list[str]:
    line = " ".join(query.split())
    return ["--", line] if line.startswith("-") else [line]
