"""Find, rank and summarize the results, notes and feed items that match a search.

The search index proposes most candidates. Items that are not indexed yet are read directly, so that no search
misses anything.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.states import DONE
from tessera.data.recall import candidates, excerpts, relevance
from tessera.data.recall.relevance import Document, Text
from tessera.data.recall.terms import Term, meaningful, parse
from tessera.queue.state import stored_results, tasks
from tessera.search import indexing, previews
from tessera.search.indexing import FEED_ITEM, NOTE, RESULT, Item, decoded
from tessera.search.models import HitKind, SearchHit
from tessera.search.rows import ItemKey
from tessera.storage.port import Transaction

_ITEM_KINDS: Final[dict[int, HitKind]] = {RESULT: "result", NOTE: "note", FEED_ITEM: "feed_item"}
_UNINDEXED_CANDIDATES_MAX: Final = 300  # more than the index proposes, because their order is less exact


def _find_items(
    tx: Transaction, caller: Caller, candidates: ItemCandidates, limit: int, *, own: bool
) -> list[SearchHit]:
    """Return the best matches among Tessera's own items, or among the others. The newer item wins a tie."""
    found = _read_candidates(tx, candidates.best(limit, own=own))
    notes = _notes(tx, found)
    documents = [candidates.document(item, text) for item, text in zip(found, notes, strict=True)]
    best = relevance.rank(candidates.terms, documents)[:limit]
    serials = [found[hit.index].row.serial for hit in best]
    contexts = previews.task_contexts(tx, caller, [serial for serial in serials if serial])
    hits = []
    for hit in best:
        item = found[hit.index]
        hits.append(_hit(candidates.terms, item, notes[hit.index], hit.score, contexts[item.row.serial]))
    return hits


def _read_candidates(tx: Transaction, keys: list[ItemKey]) -> list[Item]:
    """Read items, newest first within each kind. A done task's result takes the place of its notes."""
    results = [key for key in keys if key.kind == RESULT]
    found = []
    for item in indexing.read_items(tx, (key for key in keys if key.kind != RESULT)):
        if item.row.serial and item.row.state == DONE:
            results.append(ItemKey(RESULT, item.row.serial, item.row.owner, 0))
        else:
            found.append(item)
    found += indexing.read_items(tx, results)
    return sorted(found, key=lambda item: (item.row.kind, -item.row.position))


def _notes(tx: Transaction, found: list[Item]) -> list[str]:
    """Return the notes on each result's task as one text, which is empty for other items."""
    serials = [item.row.serial for item in found if item.row.kind == RESULT]
    notes = defaultdict(list)
    for note in tx.all("notes_of_tasks", serials=json_text(serials)) if serials else ():
        notes[note.serial].append(decoded(note.text))
    return ["\n".join(notes.get(item.row.serial, ())) for item in found]


def _hit(terms: list[Term], item: Item, notes: str, score: float, task: previews.TaskContext) -> SearchHit:
    row = item.row
    title = previews.title(task.title or row.task_kind or row.place)
    # Secrets are removed before the text is cut, which could make them unrecognisable.
    documents = decoded(row.content) + (decoded(row.brief) or task.brief)
    if row.content == stored_results.REMOVED_OUTPUT:
        text = stored_results.REMOVED
    elif row.kind == NOTE:
        text = item.text
    else:
        text = previews.plain(excerpts.redacted_value(decoded(row.content) or "null"))
    summary, passage = previews.summary(terms, title, redact(text, documents), redact(notes, documents))
    return SearchHit(
        kind=_ITEM_KINDS[row.kind],
        ref=row.ref,
        title=title,
        summary=summary,
        score=score,
        first=excerpts.locate(row.content or b"", passage) if passage else 0,
        task_id=row.task_id,
        queue=None if row.kind == FEED_ITEM else row.place,
    )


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
        total, *counts = candidates.counted(
            tx, "find_item_counts", terms, is_whole=int(is_whole), **self._scope
        )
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
            keys += candidates.propose_candidates(self.terms, limit, partial(self._indexed, limit, own))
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
        for page in indexing.unindexed_pages(self._tx):
            for item in indexing.read_items(self._tx, filter(self._may_read, page)):
                document = self.document(item)
                places = [place for place, term in enumerate(self._sought) if document.has(term)]
                in_title = [place for place in places if document.title.has(self._sought[place])]
                if places:
                    yield _Match(item.key, item.is_own, (*places, *in_title))

    def _may_read(self, key: ItemKey) -> bool:
        return self._sees_feeds if key.kind == FEED_ITEM else key.owner in self._queues
