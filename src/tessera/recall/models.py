"""Request and response models for searching records, objects and reflexes (saved procedures)."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import After, Answer, Document, Key, Model, Name, Slice, Version

Query = Annotated[str, Meta(max_length=limits.QUERY_CHARS_MAX)]
Scents = Annotated[int, Meta(ge=1, le=limits.SCENTS_MAX)]
Home = Literal["store", "bucket"]


class SearchNouns(Model, frozen=True):
    """A full-text search request, in any language.

    `store` limits the search to a record store and `bucket` to a bucket. If both are given, both are
    searched. By default, everything is searched.
    """

    query: Query
    store: Name | None = None
    bucket: Name | None = None
    limit: Scents = limits.SCENTS_DEFAULT


class NounScent(Answer, frozen=True):
    """One search result: a preview ("scent") of a stored record or file ("noun").

    The title and summary together have at most 150 tokens, at four bytes per token. `ref` is `store/key` for
    a record and `bucket/key` for a file (object). `bucket` is null for a record, and `store` is null for an
    object. `size` is in bytes.
    """

    ref: str
    store: str | None
    bucket: str | None
    title: str
    summary: str
    tokens: int
    size: int
    sha256: str
    version: int
    score: float


class Nouns(Answer, frozen=True):
    """The stored records and files (together called nouns) that match a search, best match first."""

    nouns: list[NounScent]


class NounRef(Model, frozen=True):
    """A reference to a JSON record in a record store, or to a file (object) in a bucket.

    `place` is the name of the store or bucket. If a store and a bucket have the same name, set `home` to
    `store` or `bucket` to choose. By default the bucket is tried first.
    """

    place: Name
    key: Key
    home: Home | None = None


class NounVersion(Answer, frozen=True):
    """One version of a stored JSON record or file, with its size in bytes."""

    version: int
    size: int
    created_at: str


class Noun(Answer, frozen=True):
    """The metadata of a stored JSON record or file, and its recent versions, newest first."""

    ref: str
    store: str | None
    bucket: str | None
    title: str
    content_type: str
    size: int
    sha256: str
    version: int
    created_at: str
    versions: list[NounVersion]


class ReadNoun(NounRef, frozen=True):
    """A request to read up to `length` bytes of a record or object as text, starting at offset `first`."""

    version: Version | None = None
    first: After = 0
    length: Slice = limits.SLICE_BYTES_DEFAULT


class NounText(Answer, frozen=True):
    """A slice of the text of a record or object. A slice never splits a character.

    `text` has `length` bytes starting at offset `first`, and `size` is the total size. `next` is the offset
    of the next slice, or null at the end.
    """

    ref: str
    version: int
    size: int
    first: int
    length: int
    text: str
    next: int | None


class MatchReflex(Model, frozen=True):
    """A request for the reflexes (saved procedures) and dead tasks that resemble planned work.

    `query` describes the work to be done.
    """

    query: Query
    limit: Scents = limits.SCENTS_DEFAULT


class ReflexMatch(Answer, frozen=True):
    """A reflex (a saved procedure) that matches the query. `step` says what to do.

    The query is compared with the reflex's trigger, which describes when the procedure applies. `exact` is
    true if the query equals the trigger.
    """

    key: str
    step: Document
    score: float
    exact: bool


class DeadEnd(Answer, frozen=True):
    """A dead task that is similar to the query. `error` is the task's last error."""

    task_id: str
    kind: str
    error: str | None
    score: float


class Recalled(Answer, frozen=True):
    """The saved procedures (`matches`) and dead tasks (`warnings`) that match a query, best first."""

    matches: list[ReflexMatch]
    warnings: list[DeadEnd]
