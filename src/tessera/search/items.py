"""Read results, notes and feed items, which the search calls *items*, and extract their text."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.names import LANDING_KIND
from tessera.core.text import text_sizes
from tessera.data.recall import plain_text
from tessera.search import previews
from tessera.search.rows import ItemKey, ItemRow
from tessera.storage.port import Transaction

RESULT: Final = 0
NOTE: Final = 1
FEED_ITEM: Final = 2
PAGE_ITEMS_MAX: Final = 100
_PAGE_BYTES_MAX: Final = 256 << 10  # not counting a page's first item
_READS: Final = {RESULT: "searched_results", NOTE: "searched_notes", FEED_ITEM: "searched_feed_items"}


class Item(msgspec.Struct, frozen=True):
    """An item with its own plain `text`. A result also has the `title` and the `input` of its task."""

    row: ItemRow
    text: str
    title: str
    input: str

    @property
    def key(self) -> ItemKey:
        """The item's identity and size."""
        row = self.row
        return ItemKey(row.kind, row.position, row.owner, len(row.content or b"") + len(row.brief or b""))

    @property
    def is_own(self) -> bool:
        """True if it belongs to a task that Tessera added for itself."""
        kind = self.row.task_kind or ""
        return kind == LANDING_KIND or kind.startswith("tessera.")


def read_items(tx: Transaction, keys: Iterable[ItemKey]) -> Iterator[Item]:
    """Yield each of the given items once, if it exists."""
    for kind, same in group_by(keys, lambda key: key.kind).items():
        pairs = sorted({(key.owner, key.position) for key in same})
        for row in tx.all(_READS[kind], items=json_text(pairs)):
            text = decoded(row.content) if kind == NOTE else previews.plain(_json_value(row.content))
            words = text_tasks.own_words(_json_value(row.brief)) if row.brief else ()
            yield Item(row, text, row.title or "", "\n".join(words))


def unindexed_pages(tx: Transaction) -> Iterator[list[ItemKey]]:
    """Yield the items that have no search entries yet, in pages."""
    after = {"serial": 0, "note": 0, "feed": 0, "cursor": 0}
    while keys := tx.all("unindexed_items", limit=PAGE_ITEMS_MAX, **after):
        keys.sort(key=lambda key: (key.kind, key.owner if key.kind == FEED_ITEM else 0, key.position))
        page = pages_of(keys)[0]
        yield page
        if len(page) == len(keys) < PAGE_ITEMS_MAX:
            return
        for key in page:
            if key.kind == FEED_ITEM:
                after |= {"feed": key.owner, "cursor": key.position}
            else:
                after["note" if key.kind == NOTE else "serial"] = key.position


def pages_of(keys: list[ItemKey]) -> list[list[ItemKey]]:
    """Divide keys into pages whose items are small enough to read together."""
    pages = []
    while keys:
        number = text_sizes.fitting((key.size for key in keys[:PAGE_ITEMS_MAX]), _PAGE_BYTES_MAX)
        pages.append(keys[:number])
        keys = keys[number:]
    return pages


def decoded(data: bytes | None) -> str:
    """Decode stored text, which may be missing or damaged."""
    return (data or b"").decode(errors="replace")


def _json_value(document: bytes | None) -> Any:
    try:
        return msgspec.json.decode(document or b"null")
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return plain_text.line(decoded(document))
