"""The `search` operation, which finds and ranks the items and documents that match a query.

*Items* are results, notes and feed items. *Documents* are records, files, reflexes (saved procedures) and
dead ends (records of failed tasks).

The search index proposes most candidates. Items that are not indexed yet are read directly, so that no search
misses anything.

Matches in Tessera's *own* data, such as the tasks that it adds to merge branches, only fill the space that
the user's data leaves. A task's `serial` is its row id, and its `brief` is its input.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from msgspec import Struct

from tessera.access.grants import Caller, sees_queue
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.error_causes import NO_ERROR, cause_of, error_excerpt, failed_subtasks, readable_error
from tessera.core.errors import TesseraError
from tessera.core.limits import QUERY_CHARS_MAX
from tessera.core.names import REFLEXES, TOMBSTONES, is_own_store
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import DONE
from tessera.data.recall import excerpts, relevance, terms
from tessera.data.recall.index import DEAD_END
from tessera.data.recall.models import MatchReflex, NounScent, ReflexMatch, SearchNouns
from tessera.data.recall.reflexes import match_reflex
from tessera.data.recall.relevance import Document, Text
from tessera.data.recall.search import search_nouns
from tessera.data.recall.summaries import fitted, offset_mark
from tessera.data.recall.terms import Term, meaningful, parse
from tessera.data.records import dead_ends
from tessera.monitoring.triage.filters import causes_of
from tessera.queue.rows import TaskRow
from tessera.queue.state import stored_results, tasks
from tessera.queue.state.lineages import Lineages
from tessera.search import indexing, previews
from tessera.search.indexing import FEED_ITEM, NOTE, RESULT, Item, decoded
from tessera.search.models import HitKind, Search, SearchHit, SearchHits
from tessera.search.rows import ItemKey
from tessera.storage.operations import Operation, ReadStep
from tessera.storage.port import Transaction

_STRONG_SHARE: Final = 0.5  # a hit is strong if it has at least this share of the best score
_ITEM_KINDS: Final[dict[int, HitKind]] = {RESULT: "result", NOTE: "note", FEED_ITEM: "feed_item"}
_UNINDEXED_CANDIDATES_MAX: Final = 300  # more than the index proposes, because their order is less exact
_DOCUMENT_KINDS: Final[dict[str | None, HitKind]] = {None: "file", REFLEXES: "reflex"}  # by the record store
_DEAD_END_CANDIDATES_MAX: Final = 300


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
    """Search, or return None if the index should catch up first."""
    return None if request.query.strip() and indexing.is_due(tx) else _search(tx, runtime, caller, request)


def _search(tx: Transaction, runtime: Runtime, caller: Caller, request: Search) -> SearchHits:
    has_store = "store" in caller.scopes
    query = _shortened(request.query.strip())
    if not query:
        return SearchHits([], has_store, None)
    limit = request.limit
    candidates = _ItemCandidates(tx, caller, query)
    matches = _find_items(tx, caller, candidates, limit, own=False)
    if has_store:
        matches += _find_documents(tx, runtime, caller, query, limit)

    hits = _best([hit for hit in matches if not _is_own_record(hit)], limit)
    if room := limit - len(hits):
        own_hits = _find_items(tx, caller, candidates, room, own=True)
        hits += _best([*own_hits, *filter(_is_own_record, matches)], room)
    return SearchHits(hits, has_store, None)


def _shortened(query: str) -> str:
    """Remove the middle of a long query, because a traceback ends with its error."""
    half = QUERY_CHARS_MAX // 2
    return query if len(query) <= QUERY_CHARS_MAX else f"{query[: half - 1]}\n{query[-half:]}"


def _is_own_record(hit: SearchHit) -> bool:
    return hit.kind == "record" and is_own_store(hit.ref.partition("/")[0])


def _best(hits: list[SearchHit], limit: int) -> list[SearchHit]:
    """Choose and order the best hits.

    The best hit of each kind comes first if it is strong, so that many task results cannot hide a single
    matching document. Among these leading hits, the dead end is last.
    """
    ranked = sorted(hits, key=lambda hit: -hit.score)
    # Reversed, so that the best hit of each kind overwrites the others.
    best_of_kind = {hit.kind: hit for hit in reversed(ranked) if hit.score >= _STRONG_SHARE * ranked[0].score}
    leaders = [hit for hit in ranked if hit is best_of_kind.get(hit.kind)][:limit]
    leaders.sort(key=lambda hit: hit.kind == "dead_end")
    return [*leaders, *(hit for hit in ranked if hit not in leaders)][:limit]


def _find_items(
    tx: Transaction, caller: Caller, candidates: _ItemCandidates, limit: int, *, own: bool
) -> list[SearchHit]:
    """Return the best matches among Tessera's own items, or among the others. The newer item wins a tie."""
    items = _read_candidates(tx, candidates.best(limit, own=own))
    notes = _notes(tx, items)
    documents = [candidates.document(item, text) for item, text in zip(items, notes, strict=True)]
    best = relevance.rank(candidates.terms, documents)[:limit]
    serials = [items[hit.index].row.serial for hit in best]
    contexts = previews.task_contexts(tx, caller, [serial for serial in serials if serial])
    hits = []
    for hit in best:
        item = items[hit.index]
        hits.append(_item_hit(candidates.terms, item, notes[hit.index], hit.score, contexts[item.row.serial]))
    return hits


def _read_candidates(tx: Transaction, keys: list[ItemKey]) -> list[Item]:
    """Read items, newest first within each kind. A done task's result takes the place of its notes."""
    results = [key for key in keys if key.kind == RESULT]
    items = []
    for item in indexing.read_items(tx, (key for key in keys if key.kind != RESULT)):
        if item.row.serial and item.row.state == DONE:
            results.append(ItemKey(RESULT, item.row.serial, item.row.owner, 0))
        else:
            items.append(item)
    items += indexing.read_items(tx, results)
    return sorted(items, key=lambda item: (item.row.kind, -item.row.position))


def _notes(tx: Transaction, items: list[Item]) -> list[str]:
    """Return the notes on each result's task as one text, which is empty for other items."""
    serials = [item.row.serial for item in items if item.row.kind == RESULT]
    notes = defaultdict(list)
    for note in tx.all("notes_of_tasks", serials=json_text(serials)) if serials else ():
        notes[note.serial].append(decoded(note.text))
    return ["\n".join(notes.get(item.row.serial, ())) for item in items]


def _item_hit(
    terms: list[Term], item: Item, notes: str, score: float, task: previews.TaskContext
) -> SearchHit:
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
    """An unindexed item that matches. `places` are the indexes of its search terms, twice if in the title."""

    key: ItemKey
    is_own: bool
    places: tuple[int, ...]


class _ItemCandidates:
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
        sees_everything = self._sees_feeds and self._sees_inputs and len(self._queues) == self._count_queues()
        total, *counts = relevance.counted(
            tx, "find_item_counts", terms, is_whole=int(sees_everything), **self._scope
        )
        self._is_in_index = any(counts)
        self._unindexed = list(self._unindexed_matches())
        unindexed_counts = Counter(place for match in self._unindexed for place in set(match.places))
        counts = [count + unindexed_counts[place] for place, count in enumerate(counts)]
        self.terms = relevance.weighed(terms, counts, max([total, *counts]))

    def best(self, limit: int, *, own: bool) -> list[ItemKey]:
        """Return the likeliest of the `limit` best matches, among Tessera's own items or the others."""
        weights = [relevance.weight(term) for term in meaningful(self.terms)]
        matches = heapq.nlargest(
            _UNINDEXED_CANDIDATES_MAX,
            (match for match in self._unindexed if match.is_own == own),
            key=lambda match: (sum(weights[place] for place in match.places), match.key.position),
        )
        keys = relevance.affordable([match.key for match in matches], limit)
        if self._is_in_index:
            keys += relevance.propose_candidates(self.terms, limit, partial(self._indexed, limit, own))
        return keys

    def document(self, item: Item, notes: str = "") -> Document:
        """Return what the caller may search of an item and the notes on its task."""
        if self._sees_inputs:
            return Document(Text(item.title), Text(f"{item.text}\n{notes}\n{item.input}"))
        return Document(Text(""), Text(f"{item.text}\n{notes}"))

    def _count_queues(self) -> int:
        return sum(not queue.is_removed for queue in self._tx.all("all_queues"))

    def _indexed(self, limit: int, own: bool, search: str) -> list[ItemKey]:
        number = limit + relevance.SPARE_CANDIDATES
        keys = self._tx.all("find_items", terms=search, own=int(own), limit=number, **self._scope)
        return relevance.affordable(keys, limit)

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


def _find_documents(
    tx: Transaction, runtime: Runtime, caller: Caller, query: str, limit: int
) -> list[SearchHit]:
    """Return the records, files, reflexes and dead ends that match a query, each once and in no order."""
    nouns = search_nouns(tx, runtime, caller, SearchNouns(query, limit=limit)).nouns
    recalled = match_reflex(tx, runtime, caller, MatchReflex(query, limit))
    hits = [_document_hit(noun) for noun in nouns if noun.store != TOMBSTONES]
    hits += map(_reflex_hit, recalled.matches)
    # Of two hits for the same document, the higher score overwrites the lower.
    best = {(hit.kind, hit.ref): hit for hit in sorted(hits, key=lambda hit: hit.score)}
    dead_end_scores = {noun.ref.partition("/")[2]: 0.0 for noun in nouns if noun.store == TOMBSTONES}
    dead_end_scores |= {warning.task_id: warning.score for warning in recalled.warnings}
    return [*best.values(), *_dead_end_hits(tx, caller, query, dead_end_scores)]


def _document_hit(noun: NounScent) -> SearchHit:
    title = previews.title(noun.title)
    summary = fitted(title, noun.summary.removeprefix(offset_mark(noun.first)))
    return SearchHit(
        _DOCUMENT_KINDS.get(noun.store, "record"), noun.ref, title, summary, noun.score, noun.first
    )


def _reflex_hit(match: ReflexMatch) -> SearchHit:
    title = previews.title(match.key)
    document = bytes(match.step).decode()
    step = redact(previews.plain(excerpts.redacted_value(document)), document)
    return SearchHit("reflex", f"{REFLEXES}/{match.key}", title, fitted(title, step), match.score)


class _Tombstone(Struct, frozen=True):
    """The stored record of a dead end."""

    task_id: str
    queue: str
    kind: str
    last_error: str | None


def _dead_end_hits(
    tx: Transaction, caller: Caller, query: str, proposed: Mapping[str, float]
) -> Iterator[SearchHit]:
    """Yield the dead ends that match a query. `proposed` has more candidates: a minimum score by task id."""
    scored = _scored_dead_ends(tx, caller, query, proposed)
    if not scored:
        return
    rows = tasks.tasks_by_id(tx, [candidate.task_id for candidate in scored])
    readable_serials = {task_id: row.serial for task_id, row in rows.items() if _may_read(tx, caller, row)}
    contexts = previews.task_contexts(tx, caller, list(readable_serials.values()))
    # A failure that only passes on a subtask's error should not stand for their cause.
    ranked = sorted(
        scored, key=lambda candidate: (len(failed_subtasks(candidate.last_error)), -scored[candidate])
    )
    for tombstone in _one_per_cause(tx, ranked, rows):
        task_id = tombstone.task_id
        task = contexts[readable_serials.get(task_id)]
        title = previews.title(task.title or tombstone.kind)
        error = error_excerpt(redact(tombstone.last_error or NO_ERROR, task.brief))
        yield SearchHit(
            kind="dead_end",
            ref=f"{TOMBSTONES}/{task_id}",
            title=title,
            summary=fitted(title, readable_error(error)),
            score=scored[tombstone],
            task_id=task_id if task_id in readable_serials else None,
            queue=tombstone.queue,
        )


def _may_read(tx: Transaction, caller: Caller, task: TaskRow) -> bool:
    return tasks.is_visible(tx, caller, task) and sees_queue(caller, tasks.queue_of(tx, task).name)


def _scored_dead_ends(
    tx: Transaction, caller: Caller, query: str, proposed: Mapping[str, float]
) -> dict[_Tombstone, float]:
    """Score dead ends by their tasks and errors, not by their JSON, whose field names would match "error"."""
    indexed = _indexed_texts(tx, caller, query)
    records = tx.all("first_versions", store=TOMBSTONES, keys=json_text(list({*indexed, *proposed})))
    tombstones = [tombstone for record in records if (tombstone := lenient.decode(record.value, _Tombstone))]
    if not tombstones:
        return {}
    documents = [
        Document(
            Text(dead_end.task_id), Text(f"{indexed.get(dead_end.task_id, '')}\n{dead_end.last_error or ''}")
        )
        for dead_end in tombstones
    ]
    sought = terms.meaningful(terms.parse(query))
    counts = (sum(document.has(term) for document in documents) for term in sought)
    scores = {dead_end: score for dead_end in tombstones if (score := proposed.get(dead_end.task_id))}
    for hit in relevance.rank(relevance.weighed(sought, counts, len(documents)), documents):
        tombstone = tombstones[hit.index]
        scores[tombstone] = max(hit.score, scores.get(tombstone, 0))
    return scores


def _indexed_texts(tx: Transaction, caller: Caller, query: str) -> dict[str, str]:
    """Return the kinds, errors and inputs that have a word of the query, by task id.

    `match_reflex` is not enough: one shared word is too little for a warning, but enough for a search.
    """
    scope = dict(warns=DEAD_END, queues=dead_ends.queues_of(caller))
    weighed = relevance.weighed_in_index(tx, "find_reflex_counts", terms.parse(query), **scope)
    if not any(term.is_known for term in weighed):
        return {}
    rows = tx.all("find_reflexes", terms=relevance.any_of(weighed), limit=_DEAD_END_CANDIDATES_MAX, **scope)
    return {row.key: row.text for row in rows}


def _one_per_cause(
    tx: Transaction, tombstones: list[_Tombstone], rows: Mapping[str, TaskRow]
) -> Iterator[_Tombstone]:
    """Omit the failures that a retry has resolved, and those that share a cause or a task with another."""
    lineages = Lineages(tx, (row.serial for row in rows.values()))
    causes = causes_of(tx, {row.serial: row.last_error for row in rows.values()})
    seen: set[str] = set()
    for tombstone in tombstones:
        error = tombstone.last_error or ""
        identifiers = {tombstone.task_id, cause_of(readable_error(error)), *failed_subtasks(error)}
        if row := rows.get(tombstone.task_id):  # a tombstone can outlive its task
            if any(member.state == DONE for member in lineages.members(row.serial)):
                continue
            identifiers |= {lineages.original_id(row), causes[row.serial]}
        identifiers.discard(cause_of(None))  # failures without an error need not be related
        if seen.isdisjoint(identifiers):
            yield tombstone
        seen |= identifiers
