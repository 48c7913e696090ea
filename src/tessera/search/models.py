"""Request and response models for the search over everything that a key may read.

A reflex is a record that maps a situation to the step to take. A dead end is a record of a failed task.
"""

from __future__ import annotations

from typing import ClassVar, Literal

from tessera.core.models import Answer, Listing, Model
from tessera.data.recall.models import SCENTS_DEFAULT, Scents

HitKind = Literal["result", "record", "file", "reflex", "dead_end", "note", "feed_item"]


class Search(Model, frozen=True):
    """A search of results, records, files, reflexes, dead ends, notes and feed items."""

    query: str
    """Words, a question or an error. Of a long text, the first and last 2,048 characters are used."""
    limit: Scents = SCENTS_DEFAULT
    after: str | None = None
    """Has no effect, because a search covers everything."""

    _read_lane: ClassVar[str] = "short"


class SearchHit(Answer, frozen=True):
    """One match of a search. Its title and summary are redacted, and total at most 150 tokens."""

    kind: HitKind
    """What matched."""
    ref: str
    """A result's task id, a note's id, a feed item's `feed/cursor`, or else a `ref` for `read_noun`."""
    title: str
    """The title of the document or task, or else where the match is stored."""
    summary: str
    """The matching passage. A result shows its output, a reflex its step, and a dead end its error."""
    score: float
    """The relevance, from 0 to 1."""
    first: int = 0
    """The byte offset of the passage in the document, or in a result's output."""
    task_id: str | None = None
    """The task of a result, note or dead end, if it still exists."""
    queue: str | None = None
    """The queue of a result, note or dead end."""


class SearchHits(Listing, frozen=True):
    """The best matches of a search. A strong one of each kind comes first, and Tessera's own data last."""

    hits: list[SearchHit]
    store_searched: bool
    """False if the key lacks the `store` scope, so that only results and notes were searched."""
    next: str | None
    """Always null, because a search covers everything."""
    scanned: int | None = None
    """Always null."""
