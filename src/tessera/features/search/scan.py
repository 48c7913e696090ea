"""Choose the results, notes and feed items that one search reads.

They have no index, so a search reads the newest within a budget. Each queue's results, each queue's notes and
each feed get an equal share of it, and what the small ones leave is divided among the others.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import INTEGER_MAX
from tessera.core.text import text_sizes
from tessera.features.access.grants import Caller, sees_queue
from tessera.features.queue.state import tasks
from tessera.features.search.models import HitKind
from tessera.storage.port import Transaction

SCANNED_ITEMS_MAX: Final = 12_000  # room for 10,000 results beside notes and feeds
SCANNED_BYTES_MAX: Final = 16 << 20
_ROUNDS_MAX: Final = 4
_SIZES: Final = {"result": "result_sizes", "note": "note_sizes", "feed_item": "feed_item_sizes"}
_POSITION: Final = re.compile(r"([rnf][0-9]{1,18})-([0-9]{1,19})")


class Source(NamedTuple):
    """The items of one kind in the queue or feed whose number is `owner`."""

    kind: HitKind
    owner: int

    @property
    def label(self) -> str:
        """The source's name in a cursor."""
        return f"{self.kind[0]}{self.owner}"


class _Item(NamedTuple):
    position: int
    size: int


class _Listing(NamedTuple):
    source: Source
    items: list[_Item]  # newest first

    def first_size(self) -> int:
        return self.items[0].size if self.items else 0


class Scan:
    """The items that one search reads, among those that the caller may read and `after` has left."""

    def __init__(self, tx: Transaction, caller: Caller, after: str | None) -> None:
        self._tx = tx
        self._unread = _starts(_sources(tx, caller), after)  # each source continues below its position
        self._items_left = SCANNED_ITEMS_MAX
        self._bytes_left = SCANNED_BYTES_MAX
        self.chosen: dict[HitKind, list[tuple[int, int]]] = {}  # as `(owner, position)` pairs
        for _ in range(_ROUNDS_MAX):
            if self._unread and self._has_room():
                self._divide_budget()

    @property
    def next(self) -> str | None:
        """The cursor of the items that were not chosen, or None if there are none."""
        return ".".join(f"{source.label}-{before}" for source, before in self._unread.items()) or None

    def _has_room(self) -> bool:
        return self._items_left > 0 and self._bytes_left > 0

    def _divide_budget(self) -> None:
        item_share = max(1, self._items_left // len(self._unread))
        byte_share = self._bytes_left // len(self._unread)
        # A source's first item may exceed its share, so those with large items come last.
        for source, items in sorted(self._listings(item_share + 1), key=_Listing.first_size):
            number = text_sizes.fitting((item.size for item in items[:item_share]), byte_share)
            taken = items[:number] if self._has_room() else []
            for position, size in taken:
                self.chosen.setdefault(source.kind, []).append((source.owner, position))
                self._unread[source] = position
                self._items_left -= 1
                self._bytes_left -= size
            if len(taken) == len(items):
                del self._unread[source]

    def _listings(self, limit: int) -> Iterator[_Listing]:
        for kind in dict.fromkeys(source.kind for source in self._unread):
            starts = [(each.owner, before) for each, before in self._unread.items() if each.kind == kind]
            for row in self._tx.all(_SIZES[kind], sources=json_text(starts), limit=limit):
                items = msgspec.json.decode(row.items, type=list[_Item])
                yield _Listing(Source(kind, row.owner), sorted(items, reverse=True))


def _sources(tx: Transaction, caller: Caller) -> Iterator[Source]:
    for queue in tasks.visible_queues(tx, caller):
        if sees_queue(caller, queue.name):
            yield Source("result", queue.queue)
            yield Source("note", queue.queue)
    if "store" in caller.scopes:
        yield from (Source("feed_item", row.value) for row in tx.all("feed_numbers"))


def _starts(sources: Iterator[Source], after: str | None) -> dict[Source, int]:
    if not after:
        return dict.fromkeys(sources, INTEGER_MAX)
    positions = {}
    for part in after.split("."):
        found = _POSITION.fullmatch(part)
        if found is None:
            raise InvalidRequest("after: expected the `next` cursor of an earlier search")
        positions[found[1]] = min(int(found[2]), INTEGER_MAX)
    return {source: positions[source.label] for source in sources if source.label in positions}
