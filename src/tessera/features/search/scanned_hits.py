"""Rank and summarize the results, notes and feed items that a scan has chosen."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.names import LANDING_KIND
from tessera.features.access.grants import Caller
from tessera.features.data.recall import offsets, plain_text, redacted
from tessera.features.data.recall.plain_text import ExtractedText
from tessera.features.data.recall.terms import Term
from tessera.features.queue.state import stored_results
from tessera.features.search import previews
from tessera.features.search.models import HitKind, SearchHit
from tessera.features.search.rows import ItemRow
from tessera.features.search.scan import Scan
from tessera.features.search.shortlist import shortlist
from tessera.storage.port import Transaction

_TEXTS: Final = {"result": "searched_results", "note": "searched_notes", "feed_item": "searched_feed_items"}


class Item(msgspec.Struct, frozen=True):
    """A result, note or feed item. `text` is its own plain text, and `notes` are those on a result's task."""

    kind: HitKind
    row: ItemRow
    text: str
    notes: str

    @property
    def is_own(self) -> bool:
        """True if it belongs to a task that Tessera added for itself."""
        kind = self.row.task_kind or ""
        return kind == LANDING_KIND or kind.startswith("tessera.")


def read(tx: Transaction, scan: Scan) -> Iterator[Item]:
    """Yield the items of a scan, newest first within each kind."""
    for kind, chosen in scan.chosen.items():
        rows: list[ItemRow] = tx.all(_TEXTS[kind], items=json_text(chosen))
        notes = _notes(tx, rows) if kind == "result" else {}
        for row in sorted(rows, key=lambda row: -row.position):
            text = _decoded(row.content) if kind == "note" else previews.plain(_value(row.content))
            yield Item(kind, row, text, "\n".join(notes.get(row.position, ())))


def find(tx: Transaction, caller: Caller, query: str, items: list[Item], limit: int) -> list[SearchHit]:
    """Return the items that match a query, best first."""
    candidates = shortlist(query, [_searched_text(caller, item) for item in items], limit)
    best = [(items[index], score) for index, score in candidates.scores(limit).items()]
    contexts = previews.task_contexts(tx, caller, [item.row.serial for item, _ in best if item.row.serial])
    return [_hit(candidates.terms, item, score, contexts[item.row.serial]) for item, score in best]


def _notes(tx: Transaction, rows: list[ItemRow]) -> dict[int, list[str]]:
    notes = defaultdict(list)
    for note in tx.all("notes_of_tasks", serials=json_text([row.serial for row in rows])):
        notes[note.serial].append(_decoded(note.text))
    return notes


def _searched_text(caller: Caller, item: Item) -> ExtractedText:
    parts = [item.text, item.notes]
    if caller.workspace_id is not None:  # such a key may read an input only under a lease
        return ExtractedText("", "\n".join(parts))
    parts += text_tasks.own_words(_value(item.row.brief))
    return ExtractedText(item.row.title or "", "\n".join(parts))


def _hit(terms: list[Term], item: Item, score: float, task: previews.TaskContext) -> SearchHit:
    row = item.row
    title = previews.title(task.title or row.task_kind or row.place)
    # Secrets are removed before the text is cut, which could make them unrecognisable.
    documents = _decoded(row.content) + (_decoded(row.brief) or task.brief)
    if row.content == stored_results.REMOVED_OUTPUT:
        text = stored_results.REMOVED
    elif item.kind == "note":
        text = item.text
    else:
        text = previews.plain(redacted.value_of(_decoded(row.content) or "null"))
    summary, passage = previews.summary(terms, title, redact(text, documents), redact(item.notes, documents))
    return SearchHit(
        kind=item.kind,
        ref=row.ref,
        title=title,
        summary=summary,
        score=score,
        first=offsets.locate(row.content or b"", passage) if passage else 0,
        task_id=row.task_id,
        queue=None if item.kind == "feed_item" else row.place,
    )


def _value(document: bytes | None) -> Any:
    try:
        return msgspec.json.decode(document or b"null")
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return plain_text.line(_decoded(document))


def _decoded(data: bytes | None) -> str:
    return (data or b"").decode(errors="replace")
