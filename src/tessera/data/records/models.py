"""Request and response models for records and feeds."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import (
    After,
    Answer,
    Document,
    Key,
    Limit,
    Listing,
    Model,
    Name,
    Prefix,
    Version,
    Wait,
)


class PutRecord(Model, frozen=True):
    """A request to write a new version of a record.

    `expected_version` must be the record's current version. Omit it to create a new record.
    """

    store: Name
    key: Key
    value: Document
    expected_version: Version | None = None


class PutRecords(Model, frozen=True):
    """A request to write several records atomically. Writing a key twice creates two versions, in order."""

    writes: Annotated[list[PutRecord], Meta(min_length=1, max_length=limits.WRITES_PER_BATCH_MAX)]


class RecordRef(Model, frozen=True):
    """A reference to a version of a record. `version` defaults to the latest."""

    store: Name
    key: Key
    version: Version | None = None


class RecordVersions(Model, frozen=True):
    """A request to list a record's versions, oldest first. `after` is the previous page's last version."""

    store: Name
    key: Key
    limit: Limit = limits.PAGE_DEFAULT
    after: After = 0


class ListRecords(Model, frozen=True):
    """A request to list records, sorted by key in byte order.

    `prefix` is matched literally, without wildcards. `after` is the last key of the previous page.
    """

    store: Name
    prefix: Prefix = ""
    limit: Limit = limits.PAGE_DEFAULT
    after: Prefix | None = None


class RecordVersion(Answer, frozen=True):
    """One version of a record."""

    store: str
    key: str
    version: int
    value: Document
    created_at: str


class Written(Answer, frozen=True):
    """The record versions that a batch wrote, in request order."""

    records: list[RecordVersion]


class Records(Listing, frozen=True):
    """A page of records at their latest versions. `next` is the cursor for the next page, or null."""

    records: list[RecordVersion]
    next: str | None


class History(Listing, frozen=True):
    """A page of a record's versions. `next` is the cursor for the next page, or null on the last page."""

    versions: list[RecordVersion]
    next: int | None


class Stores(Listing, frozen=True):
    """A sorted page of record store names. `next` is the cursor for the next page, or null."""

    stores: list[str]
    next: str | None


class PublishFeed(Model, frozen=True):
    """A request to append a document to a feed. The feed is created if it does not exist."""

    feed: Name
    payload: Document


class Published(Answer, frozen=True):
    """The response to appending an item to a feed. `cursor` is the new item's position in the feed."""

    feed: str
    cursor: int
    published_at: str


class PollFeed(Model, frozen=True):
    """A request for a feed's items after a cursor. `wait` is how many seconds to wait for the first item."""

    feed: Name
    after: After = 0
    limit: Annotated[int, Meta(ge=1, le=limits.FEED_PAGE_MAX)] = limits.PAGE_DEFAULT
    wait: Wait = 0


class FeedItem(Answer, frozen=True):
    """One item of a feed."""

    cursor: int
    payload: Document
    published_at: str


class FeedPage(Listing, frozen=True):
    """A page of feed items, in order.

    `next` is the cursor for the next request, even if the page is empty.
    """

    feed: str
    items: list[FeedItem]
    next: int
    """The cursor for the next page, which may still be empty."""


class FeedHead(Answer, frozen=True):
    """A feed and the cursor of its latest item."""

    feed: str
    head: int
    """The cursor of the latest item."""
    updated_at: str


class Feeds(Listing, frozen=True):
    """A page of feeds, sorted by name. `next` is the cursor for the next page, or null on the last page."""

    feeds: list[FeedHead]
    next: str | None
