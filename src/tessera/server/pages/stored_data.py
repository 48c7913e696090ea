"""The read-only pages under `/admin/store`: records, files, feeds, search and downloads.

Every list continues from a cursor and shows no total, so its cost does not grow with the store.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Any, Final

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX, QUERY_CHARS_MAX
from tessera.core.models import Model
from tessera.core.names import APP_DECLARATIONS, APP_SIGNATURES, OCTETS, REFLEXES, TOMBSTONES
from tessera.core.paging import page_of
from tessera.data import browsing
from tessera.monitoring.triage.ui_queries import word_pattern
from tessera.server.endpoints.blob_routes import SANDBOX, StreamedContent
from tessera.server.http.request import Pairs
from tessera.server.http.responses import NO_STORE, Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import TITLES
from tessera.server.pages.page_request import (
    SECURITY_HEADERS,
    PageRequest,
    check_query,
    query_number,
)
from tessera.server.pages.rendering import path_of

LISTED_MAX: Final = 50
OLDER_MAX: Final = 20  # versions or feed items on a page
HITS_MAX: Final = 30
INTERNAL_STORES: Final = {
    REFLEXES: "Reflexes: saved procedures, and when to use them",
    TOMBSTONES: "Dead ends: the errors of failed tasks in your queues",
    APP_SIGNATURES: "The parameters of durable tasks",
    APP_DECLARATIONS: "The limits and schedules that apps declare",
}
FILES_NAMED: Final = Guarded(browsing.files_named_in)
_RECORD_VERSIONS: Final = Guarded(browsing.record_versions)
_OBJECT_VERSIONS: Final = Guarded(browsing.object_versions)
_FEED_ITEMS: Final = Guarded(browsing.feed_items)


class StorePages(Handlers):
    """Handlers for browsing, searching and downloading the store's data."""

    async def stores(self, request: PageRequest) -> Response:
        """List the record stores."""
        return await self._list(request, "stores", models.ListNames, "stores.html")

    async def records(self, request: PageRequest) -> Response:
        """List the records of one record store, with the start of their values."""
        return await self._list(request, "list_records", models.ListRecords, "records.html", "prefix")

    async def buckets(self, request: PageRequest) -> Response:
        """List the buckets."""
        return await self._list(request, "buckets", models.ListNames, "buckets.html")

    async def files(self, request: PageRequest) -> Response:
        """List the files in one bucket."""
        return await self._list(request, "list_objects", models.ListObjects, "files.html", "prefix")

    async def feeds(self, request: PageRequest) -> Response:
        """List the feeds."""
        return await self._list(request, "feeds", models.ListNames, "feeds.html")

    async def record(self, request: PageRequest) -> Response:
        """Show one version of a record, and list the others. A dead end links to its task, if that exists."""
        check_query(request.fields, "version", "before")
        ref = models.convert(_reference(request), models.RecordRef)
        record = await self._actions.read(request, "get_record", ref)
        versions = await self._older(request, _RECORD_VERSIONS, ref.store, ref.key, "version")
        has_task = ref.store == TOMBSTONES and bool(await self._actions.read(request, TITLES, [ref.key]))
        return await self._page(request, "record.html", record=record, has_task=has_task, **versions)

    async def file(self, request: PageRequest) -> Response:
        """Describe one version of a file, and list the others."""
        check_query(request.fields, "version", "before")
        ref = models.convert(_reference(request), models.ObjectRef)
        file = await self._actions.read(request, "object_meta", ref)
        versions = await self._older(request, _OBJECT_VERSIONS, ref.bucket, ref.key, "version")
        return await self._page(request, "file.html", file=file, **versions)

    async def feed(self, request: PageRequest) -> Response:
        """Show a feed's items, newest first."""
        check_query(request.fields, "before")
        name = models.convert(request.path_params, models.PollFeed).feed
        items = await self._older(request, _FEED_ITEMS, name, "", "cursor")
        return await self._page(request, "feed.html", **items)

    async def search(self, request: PageRequest) -> Response:
        """Show the hits of a search, and the blob whose hash is the searched text."""
        check_query(request.fields, "text")
        read = self._actions.read
        text = request.fields.get("text", "").strip()
        search = models.Search(text, HITS_MAX)
        results: models.SearchHits = await read(request, "search", search)
        named_files = await read(request, FILES_NAMED, json_text(text)) if results.store_searched else []
        return await self._page(
            request,
            "search.html",
            query=text,
            query_chars_max=QUERY_CHARS_MAX,
            searched=_searched_words(text),
            hits=[(hit, _path_of_hit(hit)) for hit in results.hits],
            is_cut=len(results.hits) == HITS_MAX,
            blobs=[file for file in named_files if not file.bucket],
        )

    async def download_file(self, request: PageRequest) -> Response:
        """Send one version of a file, named after its key."""
        check_query(request.fields, "version")
        ref = models.convert(_reference(request), models.GetObject)
        return self._streamed(await self._actions.read(request, "get_object", ref), ref.key)

    async def download_blob(self, request: PageRequest) -> Response:
        """Send a blob, named after its hash."""
        check_query(request.fields)
        ref = models.convert(request.path_params, models.GetBlob)
        return self._streamed(await self._actions.read(request, "get_blob", ref), ref.sha256)

    async def download_record(self, request: PageRequest) -> Response:
        """Send the whole value of one version of a record, which its page may shorten."""
        check_query(request.fields, "version")
        ref = models.convert(_reference(request), models.RecordRef)
        record: models.RecordVersion = await self._actions.read(request, "get_record", ref)
        return Response(HTTPStatus.OK, _attachment_headers(f"{ref.key}.json"), bytes(record.value))

    def _streamed(self, content: models.Content, name: str) -> Response:
        self._actions.bodies.check_budget(content.length)
        return StreamedContent(content, _attachment_headers(name), self._actions.bodies)

    async def _list(
        self, request: PageRequest, operation: str, model: type[Model], template: str, *filters: str
    ) -> Response:
        """Show one page of what a listing operation returns."""
        check_query(request.fields, "after", *filters)
        params = models.convert({**request.path_params, **request.fields, "limit": str(LISTED_MAX)}, model)
        page = await self._actions.read(request, operation, params)
        links = _page_links(request, "after", page.next)
        return await self._page(
            request, template, found=page, prefix=request.fields.get("prefix", ""), **links
        )

    async def _older(
        self, request: PageRequest, query: Guarded, place: str, key: str, cursor_field: str
    ) -> dict[str, Any]:
        """Return the template variables for a page of versions or feed items."""
        before = query_number(request.fields, "before") or INTEGER_MAX
        rows = await self._actions.read(request, query, browsing.Older(place, key, before, OLDER_MAX + 1))
        page, cursor = page_of(rows, OLDER_MAX, cursor_field)
        return {
            "rows": page,
            "before": request.fields.get("before"),
            **_page_links(request, "before", cursor),
        }

    async def _page(self, request: PageRequest, template: str, **context: Any) -> Response:
        context |= {
            "reflexes": REFLEXES,
            "dead_ends": TOMBSTONES,
            "internal": INTERNAL_STORES,
            **request.path_params,
        }
        return await self._attention.page(request, f"store/{template}", **context)


def _reference(request: PageRequest) -> dict[str, str]:
    """Return the fields of a URL that identify a record, a file or one of their versions."""
    version = request.fields.get("version")
    return request.path_params | ({"version": version} if version else {})


def _path_of_hit(hit: models.SearchHit) -> str:
    if hit.task_id:
        return path_of("admin", "tasks", hit.task_id)
    if hit.kind == "note":
        return path_of("admin", "queues", hit.queue or "")
    place, _, key = hit.ref.partition("/")
    if hit.kind == "feed_item":
        return path_of("admin", "store", "feeds", place, before=str(int(key) + 1))
    return path_of("admin", "store", "buckets" if hit.kind == "file" else "records", place, key)


def _searched_words(query: str) -> re.Pattern[str]:
    """Return the pattern to highlight. It omits words such as "a" and "do", which are part of many others."""
    words = [word for word in re.findall(r"\w+", query) if len(word) > 2 or not word.isascii()]
    return word_pattern(words or query.split())


def _page_links(request: PageRequest, name: str, cursor: str | int | None) -> dict[str, str | None]:
    """Return the links to a list's first and next pages. `name` is the query parameter of its cursor."""

    def link(value: str | None) -> str:
        query = path_of(**{**request.fields, name: value}).removeprefix("/")
        # Unescaped, a cursor that has the form of an API key would be refused.
        return request.path + query.replace("_", "%5F")

    return {
        "first_page": link(None) if request.fields.get(name) else None,
        "next_page": None if cursor is None else link(str(cursor)),
    }


def _attachment_headers(name: str) -> Pairs:
    """Return the headers of an attachment. `name` is a valid key or hash, so it needs no escaping.

    An upload may contain a script, which must not run with the user's session. It is therefore always sent as
    an attachment, and never with the content type that its uploader declared.
    """
    disposition = (b"content-disposition", f'attachment; filename="{name}"'.encode())
    return [(b"content-type", OCTETS.encode()), disposition, SANDBOX, NO_STORE, *SECURITY_HEADERS]
