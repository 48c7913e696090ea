"""Keep new results, notes and feed items from making the indexing of earlier ones retry on D1."""

from __future__ import annotations

from tessera.storage.hints import Hints

# Marking an item as indexed is a conditional write, which fails if the item has changed.
D1 = Hints(
    may_change=frozenset({"unindexed_items", "searched_results", "searched_notes", "searched_feed_items"})
)
