"""Feeds: append-only streams of JSON documents that readers follow with a cursor.

Cursors increase by one per item in commit order, so a reader that continues from its last cursor misses
nothing. After a restore, cursors jump above every value that was issued before.

Reading a feed that does not exist is not an error, because readers often start before publishers.
"""

from __future__ import annotations

from tessera.access.grants import Caller, require_store_scope
from tessera.core.canonical_json import canonical
from tessera.core.limits import PAGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from tessera.core.models import ListNames, raw
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.data.records.models import FeedHead, FeedItem, FeedPage, Feeds, PollFeed, Published, PublishFeed
from tessera.data.records.rows import FeedItemRow, FeedRow
from tessera.storage.port import Transaction


def publish_feed(tx: Transaction, runtime: Runtime, caller: Caller, request: PublishFeed) -> Published:
    """Append a JSON document to a feed (an append-only stream), creating the feed if needed."""
    require_store_scope(caller)
    payload = canonical(request.payload, "payload", PAYLOAD_BYTES_MAX)
    feed: FeedRow | None = tx.one("feed_named", name=request.feed)
    cursor = 1 + (tx.one("epoch").value if feed is None else feed.head)
    runtime.crash_point("publish_feed.read")

    if feed is None:
        tx.write("add_feed", name=request.feed, head=cursor, now=tx.now)
    else:
        tx.write("move_feed", feed=feed.feed, head=feed.head, now=tx.now)
    tx.write("add_feed_item", name=request.feed, cursor=cursor, payload=payload, now=tx.now)
    caller.record(tx, "feed_published", feed=request.feed, cursor=cursor)
    runtime.crash_point("publish_feed.written")
    return Published(feed=request.feed, cursor=cursor, published_at=rfc3339(tx.now))


def poll_feed(tx: Transaction, runtime: Runtime, caller: Caller, request: PollFeed) -> FeedPage:
    """Return a feed's items after a cursor, in order. Pass the response's `next` as the next cursor.

    An unknown feed is treated as empty, so readers can start before publishers. A page may have fewer than
    `limit` items if they are large.
    """
    require_store_scope(caller)
    feed: FeedRow | None = tx.one("feed_named", name=request.feed)
    rows: list[FeedItemRow] = []
    if feed is not None and feed.head > request.after:
        params = dict(feed=feed.feed, after=request.after)
        sizes = [row.value for row in tx.all("feed_items_sizes", limit=request.limit, **params)]
        rows = tx.all("feed_items", limit=text_sizes.fitting(sizes, PAGE_BYTES_MAX), **params)
    return FeedPage(
        feed=request.feed,
        items=[_item_model(row) for row in rows],
        next=rows[-1].cursor if rows else request.after,
    )


def feeds(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Feeds:
    """List feeds sorted by name, each with the cursor of its latest item."""
    require_store_scope(caller)
    rows: list[FeedRow] = tx.all("feeds_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "name")
    heads = [FeedHead(row.name, row.head, rfc3339(row.updated_at)) for row in page]
    return Feeds(feeds=heads, next=after)


def _item_model(row: FeedItemRow) -> FeedItem:
    return FeedItem(cursor=row.cursor, payload=raw(row.payload), published_at=rfc3339(row.published_at))
