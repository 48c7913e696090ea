"""Rank and summarize results, notes and feed items."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.states import DONE
from tessera.data.recall import offsets, redacted, relevance
from tessera.data.recall.terms import Term
from tessera.queue.state import stored_results
from tessera.search import items, previews
from tessera.search.item_candidates import ItemCandidates
from tessera.search.items import FEED_ITEM, NOTE, RESULT, Item, decoded
from tessera.search.models import HitKind, SearchHit
from tessera.search.rows import ItemKey
from tessera.storage.port import Transaction

_KINDS: Final[dict[int, HitKind]] = {RESULT: "result", NOTE: "note", FEED_ITEM: "feed_item"}


def find(
    tx: Transaction, caller: Caller, candidates: ItemCandidates, limit: int, *, own: bool
) -> list[SearchHit]:
    """Return the best matches among Tessera's own items, or among the others. The newer item wins a tie."""
    found = _read(tx, candidates.best(limit, own=own))
    notes = _notes(tx, found)
    documents = [candidates.document(item, text) for item, text in zip(found, notes, strict=True)]
    best = relevance.rank(candidates.terms, documents)[:limit]
    contexts = previews.task_contexts(
        tx, caller, [each for hit in best if (each := found[hit.index].row.serial)]
    )
    hits = []
    for hit in best:
        item = found[hit.index]
        hits.append(_hit(candidates.terms, item, notes[hit.index], hit.score, contexts[item.row.serial]))
    return hits


def _read(tx: Transaction, keys: list[ItemKey]) -> list[Item]:
    """Read items, newest first within each kind. A done task's result takes the place of its notes."""
    results = [key for key in keys if key.kind == RESULT]
    found = []
    for item in items.read_items(tx, (key for key in keys if key.kind != RESULT)):
        if item.row.serial and item.row.state == DONE:
            results.append(ItemKey(RESULT, item.row.serial, item.row.owner, 0))
        else:
            found.append(item)
    found += items.read_items(tx, results)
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
        text = previews.plain(redacted.value_of(decoded(row.content) or "null"))
    summary, passage = previews.summary(terms, title, redact(text, documents), redact(notes, documents))
    return SearchHit(
        kind=_KINDS[row.kind],
        ref=row.ref,
        title=title,
        summary=summary,
        score=score,
        first=offsets.locate(row.content or b"", passage) if passage else 0,
        task_id=row.task_id,
        queue=None if row.kind == FEED_ITEM else row.place,
    )
