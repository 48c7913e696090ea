"""Propose the results, notes and feed items that a search ranks.

The index proposes most of them. Those that it does not have yet are read, so that no search misses anything.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.data.recall import candidates, lookups, relevance
from tessera.data.recall.relevance import Document, Text
from tessera.data.recall.terms import meaningful, parse
from tessera.queue.state import tasks
from tessera.search import items
from tessera.search.items import FEED_ITEM, Item
from tessera.search.rows import ItemKey
from tessera.storage.port import Transaction

_UNINDEXED_CANDIDATES_MAX: Final = 300  # more than the index proposes, because their order is less exact


class _Match(NamedTuple):
    """An unindexed item, with the places of the terms that it has. A term in its title counts twice."""

    key: ItemKey
    is_own: bool
    places: tuple[int, ...]


class ItemCandidates:
    """The items that match a query and that the caller may read. `terms` are weighed among those items."""

    def __init__(self, tx: Transaction, caller: Caller, query: str) -> None:
        self._tx = tx
        self._queues = {row.queue for row in tasks.visible_queues(tx, caller) if sees_queue(caller, row.name)}
        self._sees_feeds = "store" in caller.scopes
        self._sees_inputs = caller.workspace_id is None  # other keys may read an input only under a lease
        self._scope = dict(
            queues=json_text(sorted(self._queues)),
            feeds=int(self._sees_feeds),
            private=int(self._sees_inputs),
        )
        terms = parse(query)
        self._sought = meaningful(terms)
        is_whole = self._sees_feeds and self._sees_inputs and len(self._queues) == self._count_queues()
        total, *counts = lookups.counted(tx, "find_item_counts", terms, is_whole=int(is_whole), **self._scope)
        self._is_in_index = any(counts)
        self._unindexed = list(self._unindexed_matches())
        more = Counter(place for match in self._unindexed for place in set(match.places))
        counts = [count + more[place] for place, count in enumerate(counts)]
        self.terms = relevance.weighed(terms, counts, max([total, *counts]))

    def best(self, limit: int, *, own: bool) -> list[ItemKey]:
        """Return the likeliest of the `limit` best matches, among Tessera's own items or the others."""
        weights = [relevance.weight(term) for term in meaningful(self.terms)]
        matches = heapq.nlargest(
            _UNINDEXED_CANDIDATES_MAX,
            (match for match in self._unindexed if match.is_own == own),
            key=lambda match: (sum(weights[place] for place in match.places), match.key.position),
        )
        keys = candidates.affordable([match.key for match in matches], limit)
        if self._is_in_index:
            keys += candidates.propose(self.terms, limit, partial(self._indexed, limit, own))
        return keys

    def document(self, item: Item, notes: str = "") -> Document:
        """Return what the caller may search of an item and the notes on its task."""
        if self._sees_inputs:
            return Document(Text(item.title), Text(f"{item.text}\n{notes}\n{item.input}"))
        return Document(Text(""), Text(f"{item.text}\n{notes}"))

    def _count_queues(self) -> int:
        return sum(not queue.is_removed for queue in self._tx.all("all_queues"))

    def _indexed(self, limit: int, own: bool, search: str) -> list[ItemKey]:
        number = limit + candidates.SPARE_CANDIDATES
        keys = self._tx.all("find_items", terms=search, own=int(own), limit=number, **self._scope)
        return candidates.affordable(keys, limit)

    def _unindexed_matches(self) -> Iterator[_Match]:
        for page in items.unindexed_pages(self._tx):
            for item in items.read_items(self._tx, filter(self._may_read, page)):
                document = self.document(item)
                places = [place for place, term in enumerate(self._sought) if document.has(term)]
                in_title = [place for place in places if document.title.has(self._sought[place])]
                if places:
                    yield _Match(item.key, item.is_own, (*places, *in_title))

    def _may_read(self, key: ItemKey) -> bool:
        return self._sees_feeds if key.kind == FEED_ITEM else key.owner in self._queues
