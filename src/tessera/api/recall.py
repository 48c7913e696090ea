"""`Tessera` methods for searching stored JSON records, files and reflexes (saved procedures)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models
from tessera.core.errors import InvalidRequest


class RecallMethods:
    """The methods of `Tessera` that search stored records, files and saved procedures."""

    _call: Callable[..., Any]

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
