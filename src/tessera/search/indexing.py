"""The search index of results, notes and feed items, which the search calls *items*.

An item is not indexed when it is written. `catch_up` later reads the new items, extracts their text and adds
it to the index, one page per transaction.

An item is identified by its `kind`, its `owner` (the number of its queue or feed) and its `position` (a
number that grows with each new item). Its `brief` is the input of its task.

Why: docs/decisions/files-and-search.md#results-are-indexed-afterwards
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from msgspec import Struct

from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.names import LANDING_KIND
from tessera.core.progress import ProgressCallback, ignore_progress
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.data.recall import plain_text
from tessera.data.recall.terms import indexable
from tessera.search import previews
from tessera.search.rows import ItemKey, ItemRow
from tessera.storage.operations import Operation, PauseStep, ReadStep, VerbStep
from tessera.storage.port import OptionalWrite, Transaction

RESULT: Final = 0
NOTE: Final = 1
FEED_ITEM: Final = 2
PAGE_ITEMS_MAX: Final = 100
_PAGE_BYTES_MAX: Final = 256 << 10  # not counting a page's first item
# The names of the SQL statements that read each kind of item.
_READ_STATEMENTS: Final = {
    RESULT: "searched_results",
    NOTE: "searched_notes",
    FEED_ITEM: "searched_feed_items",
}
# A search reads this much without an index in less time than a commit takes.
UNINDEXED_ITEMS_MAX: Final = 20
_UNINDEXED_BYTES_MAX: Final = 16 << 10
_WORDS_CHARS_MAX: Final = 1 << 20  # per transaction, not counting its last item
# Splits a long text into parts, at a space if possible, because PostgreSQL's search vectors hold only 1 MiB.
_PART: Final = re.compile(r".{1,100000}(?= |$)|.{100000}")
_MARK_STATEMENTS: Final = {
    RESULT: "mark_result_indexed",
    NOTE: "mark_note_indexed",
    FEED_ITEM: "mark_feed_item_indexed",
}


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
    for kind, keys_of_kind in group_by(keys, lambda key: key.kind).items():
        pairs = sorted({(key.owner, key.position) for key in keys_of_kind})
        for row in tx.all(_READ_STATEMENTS[kind], items=json_text(pairs)):
            text = decoded(row.content) if kind == NOTE else previews.plain(_json_value(row.content))
            words = text_tasks.own_words(_json_value(row.brief)) if row.brief else ()
            yield Item(row, text, row.title or "", "\n".join(words))


def unindexed_pages(tx: Transaction) -> Iterator[list[ItemKey]]:
    """Yield the items that have no search entries yet, in pages."""
    # The last position read of each kind: results ("serial"), notes, and feed items ("feed" and "cursor").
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


class Entry(Struct, frozen=True):
    """A row of `search_entries`, with its words."""

    kind: int
    position: int
    owner: int
    size: int
    part: int
    is_own: int
    is_private: int
    title: str
    text: str


def is_due(tx: Transaction) -> bool:
    """Return True if enough items lack entries to slow a search, and the store can take them."""
    page = next(unindexed_pages(tx), [])
    if not page or not tx.writable:
        return False
    is_large = len(page) > UNINDEXED_ITEMS_MAX or sum(key.size for key in page) > _UNINDEXED_BYTES_MAX
    return bool(is_large or tx.one("count_unindexed_items").value > len(page))


def catch_up(on_progress: ProgressCallback = ignore_progress, pause_seconds: float = 0) -> Operation[None]:
    """Index the items that lack entries at the start, with a pause after each transaction."""
    total = yield ReadStep(lambda tx, *_: tx.one("count_unindexed_items").value, None)
    done = 0
    while done < total:
        number = yield VerbStep(OptionalWrite(index_items), None)
        if not number:
            break
        done += number
        on_progress("Indexing results, notes and feeds for search", min(done, total), total)
        if pause_seconds:
            yield PauseStep(pause_seconds)


def catch_up_if_due(pause_seconds: float) -> Operation[None]:
    """Run `catch_up`, unless so few items lack entries that searches are not slowed."""
    if (yield ReadStep(lambda tx, *_: is_due(tx), None)):
        yield from catch_up(pause_seconds=pause_seconds)


def index_items(tx: Transaction, runtime: Runtime, *_: object) -> int:
    """Index one page of items, and return their number."""
    indexed = []
    entries: list[Entry] = []
    chars_left = _WORDS_CHARS_MAX
    for item in read_items(tx, next(unindexed_pages(tx), [])):
        indexed.append(item.row)
        for entry in entries_of(item):
            entries.append(entry)
            chars_left -= len(entry.text)
        if chars_left < 0:
            break
    runtime.crash_point("index_items.read")

    # Mark the items as indexed first. That write fails if an item was erased meanwhile, so that erased text
    # never reaches the index.
    for row in indexed:
        size = len(row.content or b"")
        mark = SimpleNamespace(position=row.position, owner=row.owner, ref=row.ref, content_size=size)
        tx.save(_MARK_STATEMENTS[row.kind], mark)
    if entries:
        tx.save_all("add_search_entry", entries)
        tx.save_all("index_search_entry", entries)
    runtime.crash_point("index_items.written")
    return len(indexed)


def entries_of(item: Item) -> Iterator[Entry]:
    """Yield an item's index entries.

    The API keys of a workspace (a tenant) may not search task inputs, so there the input gets private
    entries.
    """
    if item.row.kind == RESULT and item.row.workspace_id is not None:
        texts = [(0, "", item.text), (1, item.title, item.input)]  # (is_private, title, text)
    else:
        texts = [(0, item.title, f"{item.text}\n{item.input}")]
    parts = (
        (is_private, indexable(title), words.strip())
        for is_private, title, text in texts
        for words in _PART.findall(indexable(text)) or [""]
    )
    key = item.key
    for number, part in enumerate(parts):
        yield Entry(key.kind, key.position, key.owner, key.size, number, int(item.is_own), *part)
