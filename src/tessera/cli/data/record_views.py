"""Terminal output for records and feeds."""

from __future__ import annotations

from collections.abc import Iterable

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.core.canonical_json import strict_json


@view
def _render_record(response: models.RecordVersion) -> Renderable:
    """Render only a record's JSON value, for use in pipes."""
    return Text(strict_json(response.value).decode())


@view
def _render_written(response: models.Written) -> Renderable:
    """Render newly written record versions as a table."""
    return _versions(response.records)


@view
def _render_records(response: models.Records) -> Renderable:
    """Render records as a table."""
    return _versions(response.records)


@view
def _render_history(response: models.History) -> Renderable:
    """Render a record's versions as a table."""
    return _versions(response.versions)


@view
def _render_stores(response: models.Stores) -> Renderable:
    """Render the names of the record stores, one per line."""
    return Text(
        "\n".join(response.stores) or "No record stores. Write a record: tessera records put STORE KEY VALUE"
    )


@view
def _render_published(response: models.Published) -> Renderable:
    """Render the cursor (position) of a new feed item as bare text, for shell scripts."""
    return Text(str(response.cursor))


@view
def _render_feeds(response: models.Feeds) -> Renderable:
    """Render feeds as a table."""
    rows = ((feed.feed, feed.head, text_layout.moment(feed.updated_at)) for feed in response.feeds)
    return text_layout.table("feed, head, published", rows, none="No feeds.")


@view
def _render_item(response: models.FeedItem) -> Renderable:
    """Render one feed item as a line, for `--follow`."""
    published_at = text_layout.moment(response.published_at)
    return Text(f"{response.cursor}  {published_at}  {text_layout.compact(response.payload)}")


@view
def _render_page(response: models.FeedPage) -> Renderable:
    """Render a page of feed items as a table."""
    rows = (
        (entry.cursor, text_layout.moment(entry.published_at), text_layout.compact(entry.payload))
        for entry in response.items
    )
    none = f"No items after cursor {response.next}."
    return text_layout.table("cursor, published, payload*", rows, none=none)


def _versions(versions: Iterable[models.RecordVersion]) -> Renderable:
    rows = (
        (
            record.store,
            record.key,
            record.version,
            text_layout.moment(record.created_at),
            text_layout.compact(record.value),
        )
        for record in versions
    )
    return text_layout.table("store, key, version, written-, value*", rows, none="No records found.")
