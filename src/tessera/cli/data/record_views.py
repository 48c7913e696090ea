"""Views of records and feeds."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown, Text
from tessera.core.canonical_json import strict_json


def record(answer: models.RecordVersion) -> Shown:
    """The bare value, ready for a pipe."""
    return Text(strict_json(answer.value).decode())


def written(answer: models.Written) -> Shown:
    """A line for each version."""
    return _versions(answer.records)


def records(answer: models.Records) -> Shown:
    """A line for each record."""
    return _versions(answer.records)


def history(answer: models.History) -> Shown:
    """A line for each version."""
    return _versions(answer.versions)


def stores(answer: models.Stores) -> Shown:
    """A name a line."""
    return Text(
        "\n".join(answer.stores) or "Nothing here. Write a record: tessera records put STORE KEY VALUE"
    )


def published(answer: models.Published) -> Shown:
    """The bare cursor, ready for a shell variable."""
    return Text(str(answer.cursor))


def feeds(answer: models.Feeds) -> Shown:
    """A line for each feed."""
    rows = ((one.feed, one.head, text_layout.moment(one.updated_at)) for one in answer.feeds)
    return text_layout.table("feed, head, published", rows, none="Nothing here.")


def item(answer: models.FeedItem) -> Shown:
    """A line of a feed that is followed."""
    return Text(
        f"{answer.cursor}  {text_layout.moment(answer.published_at)}  {text_layout.short(answer.payload)}"
    )


def page(answer: models.FeedPage) -> Shown:
    """A line for each item, and where to go on."""
    rows = (
        (one.cursor, text_layout.moment(one.published_at), text_layout.short(one.payload))
        for one in answer.items
    )
    none = f"Nothing after {answer.next}."
    return text_layout.table("cursor, published, payload", rows, none=none)


def _versions(versions: Iterable[models.RecordVersion]) -> Shown:
    rows = (
        (one.store, one.key, one.version, text_layout.moment(one.created_at), text_layout.short(one.value))
        for one in versions
    )
    return text_layout.table("store, key, version, written, value", rows, none="No such records.")


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.RecordVersion: record,
    models.Written: written,
    models.Records: records,
    models.History: history,
    models.Stores: stores,
    models.Published: published,
    models.Feeds: feeds,
    models.FeedItem: item,
    models.FeedPage: page,
}
