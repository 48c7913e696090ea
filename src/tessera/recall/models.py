"""Request and response models for searching records and objects, and for finding saved steps (reflexes)."""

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
    """A search result: a short summary of a record or object.

    The title and summary together have at most 150 tokens, at four bytes per token. `ref` is `store/key` for
    a record and `bucket/key` for an object. `bucket` is null for a record, and `store` is null for an object.
    `size` is in bytes.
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
    """Search results, best match first."""

    nouns: list[NounScent]


class NounRef(Model, frozen=True):
    """A reference to a record or object. `place` is the name of the record store or bucket.

    If a record store and a bucket have the same name, `home` selects which to use. By default the bucket is
    tried first.
    """

    place: Name
    key: Key
    home: Home | None = None


class NounVersion(Answer, frozen=True):
    """One version of a record or object, with its size in bytes."""

    version: int
    size: int
    created_at: str


class Noun(Answer, frozen=True):
    """The metadata of a record or object, and its recent versions, newest first."""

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
    """A request to find saved steps (reflexes) and dead tasks. `query` describes the work to be done."""

    query: Query
    limit: Scents = limits.SCENTS_DEFAULT


class ReflexMatch(Answer, frozen=True):
    """A saved step that matches the query.

    The query is compared with the step's trigger, the situation that the step applies to. `exact` is true if
    the two are equal.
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
    """The saved steps (`matches`) and dead tasks (`warnings`) that match a query, most similar first."""

    matches: list[ReflexMatch]
    warnings: list[DeadEnd]
