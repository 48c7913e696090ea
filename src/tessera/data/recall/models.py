"""Request and response models for searching records, objects and reflexes (saved procedures)."""

from __future__ import annotations

from typing import Annotated, ClassVar, Final, Literal

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import After, Answer, Document, Key, Model, Name, Slice, Version

SCENTS_DEFAULT: Final = 10

Query = Annotated[str, Meta(max_length=limits.QUERY_CHARS_MAX)]
Scents = Annotated[int, Meta(ge=1, le=limits.SCENTS_MAX)]
Home = Literal["store", "bucket"]


class SearchNouns(Model, frozen=True):
    """A full-text search of stored JSON records and files. `query` is plain text in any human language.

    Set `store` to search one collection of records, `bucket` to search one bucket of files, or both. By
    default, everything is searched.
    """

    query: Query
    store: Name | None = None
    bucket: Name | None = None
    limit: Scents = SCENTS_DEFAULT

    _read_lane: ClassVar[str] = "short"


class NounScent(Answer, frozen=True):
    """One search result: the title and a short summary of a stored JSON record or file.

    The title and summary together are at most 600 bytes and an estimated 150 tokens. For a record, `ref` is
    `store/key` and `bucket` is null. For a file, `ref` is `bucket/key` and `store` is null. `size` is in
    bytes.
    """

    ref: str
    store: str | None
    bucket: str | None
    title: str
    """The document's title, or else its first line or its key."""
    summary: str
    """The sentence that matches best, with the text around it."""
    tokens: int
    """The size of the title and summary in tokens of four bytes. A model needs more for logs and tables."""
    size: int
    sha256: str
    version: int
    score: float
    """The relevance, from 0 to 1."""
    first: int = 0
    """The byte offset from which `read_noun` shows the matching sentence."""


class Nouns(Answer, frozen=True):
    """The stored records and files ("nouns") that match a search, best match first."""

    nouns: list[NounScent]


class NounRef(Model, frozen=True):
    """The address of a stored JSON record or file.

    Attributes:
        place: The name of the record store or file bucket that contains it.
        key: Its key in that store or bucket.
        home: Whether `place` is a `store` or a `bucket`. By default both are tried, the bucket first.
    """

    place: Name
    """The record store or bucket, which is the part of a `ref` before the slash."""
    key: Key
    home: Home | None = None
    """Chooses between a record store and a bucket that have the same name."""


class NounVersion(Answer, frozen=True):
    """One version of a stored JSON record or file, with its size in bytes."""

    version: int
    size: int
    created_at: str


class Noun(Answer, frozen=True):
    """The metadata and recent versions of a stored record or file (a "noun").

    `versions` is ordered newest first.
    """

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
    """A request to read up to `length` bytes of a stored record or file, from byte offset `first`."""

    version: Version | None = None
    first: After = 0
    length: Slice = limits.SLICE_BYTES_DEFAULT


class NounText(Answer, frozen=True):
    """An excerpt of a stored JSON record or file, as text.

    The excerpt starts at byte offset `first`, is `length` bytes long, and never splits a character. To read
    on, request offset `next`, which is null at the end. `size` is the size of the whole record or file.
    """

    ref: str
    version: int
    size: int
    first: int
    length: int
    text: str
    next: int | None


class MatchReflex(Model, frozen=True):
    """A request for advice before starting the work that `query` describes.

    The response lists saved instructions for similar situations ("reflexes"), and warns of similar tasks that
    failed permanently.
    """

    query: Query
    limit: Scents = SCENTS_DEFAULT

    _read_lane: ClassVar[str] = "short"


class ReflexMatch(Answer, frozen=True):
    """A search result for a reflex: a saved procedure that says what to do in some situation.

    `step` is the procedure itself. `exact` is true if the query equals the saved description of the
    situation.
    """

    key: str
    step: Document
    """The action to take."""
    score: float
    """The similarity, from 0 to 1."""
    exact: bool
    """True if the reflex matches exactly."""


class DeadEnd(Answer, frozen=True):
    """A warning that a task similar to the planned work failed permanently. `error` is its last error."""

    task_id: str
    kind: str
    error: str | None
    score: float
    """The similarity, from 0 to 1."""


class Recalled(Answer, frozen=True):
    """The saved procedures and past failures that resemble a search query, best match first.

    `matches` lists procedures that users or agents saved for similar situations. `warnings` lists similar
    tasks that failed permanently.
    """

    matches: list[ReflexMatch]
    warnings: list[DeadEnd]
