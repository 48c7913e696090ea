"""Exempt the indexing queries from conflict detection on the Cloudflare D1 database.

On D1, a transaction is retried if anything that it read has changed. Without the exemption, each new result,
note or feed item would make the indexing of earlier ones start again.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

# Marking an item as indexed is a conditional write, which fails if the item has changed.
D1 = Hints(
    may_change=frozenset({"unindexed_items", "searched_results", "searched_notes", "searched_feed_items"})
)
