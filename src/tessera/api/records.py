"""`Tessera` methods for records (versioned JSON documents), feeds (append-only lists) and search.

In a search, the API calls a record or file a noun. A reflex is a saved procedure for a situation, and a dead
end is the record of a failed task.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tessera import models
from tessera.core.errors import InvalidRequest


class RecordMethods:
    """The methods of `Tessera` for records and feeds, and for searching what is stored."""

    _call: Callable[..., Any]
    _all_pages: Callable[[str], list[Any]]

    # Records

    def put_record(
        self, store: str, key: str, value: Any, expected_version: int | None = None
    ) -> models.RecordVersion:
        """Write the next version of a record (compare-and-swap). Earlier versions are kept.

        Args:
            store: The record store's name. The record store is created on the first write.
            key: The record's key.
            value: Any JSON value of up to 1 MiB.
            expected_version: The record's current version, or None if the record must not exist yet.

        Returns:
            The new version.

        Raises:
            VersionConflict: The current version is not `expected_version`. The error's
                `extra["current_version"]` holds the current version.

        Example:
            record = store.put_record("settings", "mail", {"batch": 10})
            store.put_record("settings", "mail", {"batch": 20}, record.version)
        """
        return self._call("put_record", store=store, key=key, value=value, expected_version=expected_version)

    def put_records(self, writes: Iterable[Mapping[str, Any]]) -> list[models.RecordVersion]:
        """Write 1 to 100 records atomically, in one record store or several.

        Args:
            writes: One dict per record, with `store`, `key`, `value` and `expected_version` as in
                `put_record`.

        Returns:
            The new versions, in the order given.

        Raises:
            VersionConflict: A record is not at its expected version. Nothing was written.
        """
        written: models.Written = self._call("put_records", writes=list(writes))
        return written.records

    def get_record(self, store: str, key: str, version: int | None = None) -> models.RecordVersion:
        """Read a record.

        Args:
            store: The record store's name.
            key: The record's key.
            version: The version to read. Defaults to the latest.

        Returns:
            The record's `value` and `version`.

        Raises:
            NotFound: The record or version does not exist.
        """
        return self._call("get_record", store=store, key=key, version=version)

    def record_history(self, store: str, key: str, *, limit: int = 100, after: int = 0) -> models.History:
        """List one page of a record's versions, oldest first.

        Args:
            store: The record store's name.
            key: The record's key.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `versions` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The record does not exist.
        """
        return self._call("record_history", store=store, key=key, limit=limit, after=after)

    def stores(self) -> list[str]:
        """List all record stores (named collections of versioned JSON documents).

        Returns:
            The sorted names of the stores that contain a record.
        """
        return self._all_pages("stores")

    def stores_page(self, *, limit: int = 100, after: str | None = None) -> models.Stores:
        """List one page of record store names, sorted.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `stores` and the `next` cursor, which is None on the last page.
        """
        return self._call("stores", limit=limit, after=after)

    def list_records(
        self, store: str, prefix: str = "", limit: int = 100, *, after: str | None = None
    ) -> models.Records:
        """List one page of a store's records in their latest versions, sorted by key.

        Args:
            store: The record store's name.
            prefix: Only keys that start with this literal text.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `records` and the `next` cursor, which is None on the last page.
        """
        return self._call("list_records", store=store, prefix=prefix, limit=limit, after=after)

    # Feeds

    def feeds(self) -> list[models.FeedHead]:
        """List all feeds. A feed is a named, append-only list of items.

        Returns:
            The feeds, sorted by name, each with the cursor of its last item.
        """
        return self._all_pages("feeds")

    def feeds_page(self, *, limit: int = 100, after: str | None = None) -> models.Feeds:
        """List one page of feeds, sorted by name.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `feeds` and the `next` cursor, which is None on the last page.
        """
        return self._call("feeds", limit=limit, after=after)

    def publish_feed(self, feed: str, payload: Any) -> models.Published:
        """Append an item to a feed.

        Args:
            feed: The feed's name. The feed is created when its first item is published.
            payload: Any JSON value.

        Returns:
            The item's `cursor` and publication time.
        """
        return self._call("publish_feed", feed=feed, payload=payload)

    def poll_feed(
        self, feed: str, after: int = 0, *, limit: int = 100, wait_seconds: float = 0
    ) -> models.FeedPage:
        """Read a feed's items in order. A feed that does not exist yet is treated as empty.

        Args:
            feed: The feed's name.
            after: Return items after this cursor. 0 starts at the beginning.
            limit: The maximum number of items, up to 10,000.
            wait_seconds: How long to wait for an item if there is none, from 0 to 30.

        Returns:
            The `items`, and the `next` cursor to pass as `after`.
        """
        return self._call("poll_feed", feed=feed, after=after, limit=limit, wait=wait_seconds)

    # Recall

    def search(self, query: str, *, limit: int = 10, after: str | None = None) -> models.SearchHits:
        """Search results, records, files, reflexes, dead ends, notes and feed items together.

        An API key without the `store` scope finds only the results and notes of its queues.

        Args:
            query: Words, a question or an error. Search operators are not supported.
            limit: The maximum number of hits, up to 100.
            after: Has no effect, because a search covers everything.

        Returns:
            The best `hits`.
        """
        return self._call("search", query=query, limit=limit, after=after)

    def search_nouns(
        self, query: str, store: str | None = None, bucket: str | None = None, *, limit: int = 10
    ) -> list[models.NounScent]:
        """Run a full-text search over stored JSON records and files. The API calls both "nouns".

        Args:
            query: The words to search for. Search operators are not supported.
            store: Search only this record store.
            bucket: Search only this bucket. With both `store` and `bucket`, both are searched.
            limit: The maximum number of matches, up to 100.

        Returns:
            The matches, best first. Each has a summary of at most 150 tokens, and a `ref` for `read_noun`.

        Raises:
            NotFound: The bucket does not exist.
        """
        found: models.Nouns = self._call("search_nouns", query=query, store=store, bucket=bucket, limit=limit)
        return found.nouns

    def noun(self, ref: str, *, home: str | None = None) -> models.Noun:
        """Get the metadata of a stored JSON record or file that `search_nouns` found.

        Args:
            ref: The `ref` of a search result: "RECORD_STORE/KEY" for a record, or "BUCKET/KEY" for a file.
            home: Where to look if `ref` is ambiguous: "store" (record stores) or "bucket" (files).

        Returns:
            The title, size, content type and latest versions, without the text.

        Raises:
            NotFound: The record or file does not exist.
        """
        return self._call("noun", home=home, **_split_ref(ref))

    def read_noun(
        self,
        ref: str,
        first: int = 0,
        length: int = 4096,
        *,
        version: int | None = None,
        home: str | None = None,
    ) -> models.NounText:
        """Read a byte range of the text of a stored JSON record or file.

        Args:
            ref: The `ref` of a search result: "STORE/KEY" or "BUCKET/KEY".
            first: The byte offset to start at.
            length: The maximum number of bytes, up to 65,536.
            version: The version to read. Defaults to the latest.
            home: Where to look if `ref` is ambiguous: "store" (record stores) or "bucket" (files).

        Returns:
            The `text`, and the `next` offset to pass as `first`, which is None at the end.

        Raises:
            NotFound: The record, file or version does not exist.
            InvalidRequest: The file is not text. Use `get_object` to read its bytes.
        """
        return self._call(
            "read_noun", first=first, length=length, version=version, home=home, **_split_ref(ref)
        )

    def match_reflex(self, query: str, *, limit: int = 10) -> models.Recalled:
        """Search for saved procedures ("reflexes") and past failures that are relevant to a task.

        The procedures are the records in the record store `tessera.reflexes`.

        Args:
            query: A description of the work.
            limit: The maximum number of results, up to 100.

        Returns:
            The relevant saved procedures in `matches`, and similar dead tasks in `warnings`, most
            similar first.
        """
        return self._call("match_reflex", query=query, limit=limit)


def _split_ref(ref: str) -> dict[str, str]:
    place, slash, key = str(ref).partition("/")
    if not slash:
        raise InvalidRequest("ref: expected STORE/KEY or BUCKET/KEY, as in the `ref` of a search result")
    return {"place": place, "key": key}
