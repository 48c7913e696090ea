"""The `tessera feeds` commands, which publish and follow append-only streams of JSON documents.

A cursor is an item's position in its feed. The decorators from `options` pass each command the open `store`
and `emit`, which prints a result with the `@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.core.limits import FEED_PAGE_MAX, WAIT_SECONDS_MAX
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

feed = click.argument("feed")


@click.group()
def feeds() -> None:
    """Publish and follow feeds of JSON documents.

    \b
    Example:
      tessera feeds publish findings '{"file": "a.py", "line": 3}'
      tessera feeds poll findings --follow
    """


@feeds.command("list")
@options.paged("feed", "NAME")
@options.prints
@options.takes_store
def list_feeds(store: Tessera, emit: Any, **page: Any) -> None:
    """List feeds (append-only streams of JSON documents).

    \b
    Example:
      tessera feeds list
    """
    emit(store.feeds_page(**page))


@feeds.command()
@feed
@click.argument("payload", type=options.Document())
@options.prints
@options.makes_store
def publish(store: Tessera, emit: Any, feed: str, payload: Any) -> None:
    """Append a document to a feed, creating the feed if needed.

    PAYLOAD is JSON, @FILE, or - for standard input.

    \b
    Example:
      tessera feeds publish findings '{"file": "a.py", "line": 3}'
    """
    emit(store.publish_feed(feed, payload))


@feeds.command()
@feed
@options.paged("cursor", "N", FEED_PAGE_MAX)
@click.option(
    "--wait",
    type=options.SECONDS,
    default=0.0,
    metavar="S",
    help="Wait up to this many seconds (at most 30) for the first item.",
)
@click.option("--follow", is_flag=True, help="Keep printing new items until Ctrl-C.")
@options.prints
@options.takes_store
def poll(store: Tessera, emit: Any, feed: str, after: int, limit: int, wait: float, follow: bool) -> None:
    """Read a page of items from a feed, or follow the feed.

    Each item has a cursor, which is its position in the feed. Pass the last cursor that you saw as --after.
    With --follow, each item is printed on its own line as it arrives.

    \b
    Example:
      tessera feeds poll findings --after 17 --wait 10
      tessera feeds poll findings --follow --json
    """
    if not follow:
        emit(store.poll_feed(feed, after, limit=limit, wait_seconds=wait))
        return
    try:
        while True:
            page = store.poll_feed(feed, after, limit=limit, wait_seconds=WAIT_SECONDS_MAX)
            for item in page.items:
                emit(item)
            after = page.next
    except KeyboardInterrupt:
        return


@view
def _render_published(response: models.Published) -> Renderable:
    """Render the cursor (position) of a new feed item as bare text, for shell scripts."""
    return Text(str(response.cursor))


@view
def _render_feeds(response: models.Feeds) -> Renderable:
    """Render feeds as a table."""
    rows = ((feed.feed, feed.head, moment(feed.updated_at)) for feed in response.feeds)
    return text_layout.table("feed, head, published", rows, none="No feeds.")


@view
def _render_item(response: models.FeedItem) -> Renderable:
    """Render one feed item as a line, for `--follow`."""
    published_at = moment(response.published_at)
    return Text(f"{response.cursor}  {published_at}  {text_layout.compact(response.payload)}")


@view
def _render_page(response: models.FeedPage) -> Renderable:
    """Render a page of feed items as a table."""
    rows = (
        (entry.cursor, moment(entry.published_at), text_layout.compact(entry.payload))
        for entry in response.items
    )
    none = f"No items after cursor {response.next}."
    return text_layout.table("cursor, published, payload*", rows, none=none)
