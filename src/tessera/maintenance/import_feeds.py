"""Import feed items with their original cursors.

An item is appended only if it directly follows the last item of the store's feed. This check keeps the import
from mixing two different feeds that have the same name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec import UNSET

from tessera.access import grants
from tessera.core.canonical_json import canonical, json_text
from tessera.core.limits import PAYLOAD_BYTES_MAX
from tessera.data.records.rows import FeedRow
from tessera.maintenance.entries import Entry, FeedHeadEntry, ItemEntry, conflict_name
from tessera.maintenance.import_plan import Conflict, LeftOut, Plan, instant


@dataclass(slots=True)
class _Feed:
    """The items and latest position of one feed (an append-only stream) during an import."""

    read_head: int = 0
    head: int = 0
    last: int = 0  # the cursor of its last item
    updated_at: int = 0
    items: dict[int, tuple[int, int]] = field(default_factory=dict)  # time and size, by cursor


class Feeds:
    """Imports the items of feeds (append-only streams) from one batch of export entries."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        cursors: dict[str, list[int]] = {}
        for entry in entries:
            if isinstance(entry, ItemEntry | FeedHeadEntry):
                cursors.setdefault(entry.feed, []).append(entry.cursor)
        self._feeds = {name: self._read(name, cursors[name]) for name in cursors}

    def _read(self, name: str, cursors: list[int]) -> _Feed:
        row: FeedRow | None = self._plan.tx.one("feed_named", name=name)
        if row is None:
            return _Feed()
        stored = self._plan.tx.all("stored_items", feed=row.feed, cursors=json_text(cursors))
        items = {item.cursor: (item.published_at, item.size) for item in stored}
        return _Feed(row.head, row.head, max(items, default=0), row.updated_at, items)

    def take(self, entry: ItemEntry | FeedHeadEntry) -> bool:
        """Prepare to import one entry of a feed (an append-only stream).

        An `ItemEntry` appends an item. A `FeedHeadEntry` only sets where the feed's numbering continues.
        Returns False if the store already has the entry.
        """
        grants.require_store_scope(self._plan.caller)
        feed = self._feeds[entry.feed]
        if conflict_name(entry) in self._plan.conflicts:
            raise _feed_conflict()
        if isinstance(entry, FeedHeadEntry):
            if feed.head >= entry.cursor:
                return False
            if not feed.last:
                raise LeftOut(
                    "cannot set the feed's next item number, because the store has no items in this feed: "
                    "import the items first"
                )
            self._advance(entry, entry.cursor)
            return True
        payload = canonical(entry.payload, "payload", PAYLOAD_BYTES_MAX)
        identity = instant(entry.published_at, "published_at"), len(payload.encode())
        if feed.items.get(entry.cursor, identity) != identity:
            raise _feed_conflict()
        if entry.cursor in feed.items:
            return False
        if entry.cursor <= feed.head:
            raise LeftOut(
                "cannot add old items to a feed that already has newer ones; "
                "import the file into an empty store instead"
            )
        self._advance(entry, entry.cursor - 1)
        self._plan.add(
            "add_feed_item", name=entry.feed, cursor=entry.cursor, payload=payload, now=identity[0]
        )
        feed.last = entry.cursor
        feed.updated_at = identity[0]
        feed.items[entry.cursor] = identity
        return True

    def _advance(self, entry: ItemEntry | FeedHeadEntry, unused_up_to: int) -> None:
        """Move a feed's latest item number forward to `entry.cursor`.

        Any skipped numbers up to `unused_up_to` are recorded as a gap, so that `tessera verify` does not
        report them as missing items.
        """
        feed = self._feeds[entry.feed]
        if (entry.cursor - 1 if entry.follows is UNSET else entry.follows) not in (feed.last, feed.head):
            raise Conflict(
                "cannot append to the feed: the exported item numbers do not follow the last one in the "
                "store; import the file into an empty store instead"
            )
        if unused_up_to > feed.head:
            self._plan.add("set_meta", name=f"feed_gap {entry.feed}/{unused_up_to}", value=1)
        feed.head = entry.cursor

    def close(self) -> None:
        """Finish a batch of imported feed items. Call this once all have been added.

        Adds two writes to the batch for each changed feed: the feed's latest item number, and a
        `feed_published` event.
        """
        plan = self._plan
        for name, feed in self._feeds.items():
            if feed.head != feed.read_head:
                plan.add(
                    "import_feed",
                    name=name,
                    head=feed.head,
                    updated_at=feed.updated_at,
                    read_head=feed.read_head,
                )
                plan.record("feed_published", feed=name, cursor=feed.last)


def _feed_conflict() -> Conflict:
    return Conflict("the store already has a different feed with this name: import into a new store")
