"""Download files, blobs and records from the web UI.

An upload may contain a script, which must not run with the user's session. It is therefore always sent as an
attachment, and never with the content type that its uploader declared.
"""

from __future__ import annotations

from http import HTTPStatus

from tessera import models
from tessera.core.names import OCTETS
from tessera.server.endpoints.blob_routes import SANDBOX, StreamedContent
from tessera.server.http.exchange import Pairs
from tessera.server.http.request_bodies import BodyReader
from tessera.server.http.responses import NO_STORE, Response
from tessera.server.pages.managing.store import _reference
from tessera.server.pages.page_request import SECURITY_HEADERS, PageActions, PageRequest, check_query


class Downloads:
    """Handlers for the `/download` paths under `/admin/store`."""

    def __init__(self, actions: PageActions, bodies: BodyReader) -> None:
        self._actions = actions
        self._bodies = bodies

    async def file(self, request: PageRequest) -> Response:
        """Send one version of a file, named after its key."""
        check_query(request.fields, "version")
        ref = models.convert(_reference(request), models.GetObject)
        return self._streamed(await self._actions.read(request, "get_object", ref), ref.key)

    async def blob(self, request: PageRequest) -> Response:
        """Send a blob, named after its hash."""
        check_query(request.fields)
        ref = models.convert(request.path_params, models.GetBlob)
        return self._streamed(await self._actions.read(request, "get_blob", ref), ref.sha256)

    async def record(self, request: PageRequest) -> Response:
        """Send the whole value of one version of a record, which its page may shorten."""
        check_query(request.fields, "version")
        ref = models.convert(_reference(request), models.RecordRef)
        record: models.RecordVersion = await self._actions.read(request, "get_record", ref)
        return Response(HTTPStatus.OK, _attachment_headers(f"{ref.key}.json"), bytes(record.value))

    def _streamed(self, content: models.Content, name: str) -> Response:
        self._bodies.check_budget(content.length)
        return StreamedContent(content, _attachment_headers(name), self._bodies)


def _attachment_headers(name: str) -> Pairs:
    """Return the headers of an attachment. `name` is a valid key or hash, so it needs no escaping."""
    disposition = (b"content-disposition", f'attachment; filename="{name}"'.encode())
    return [(b"content-type", OCTETS.encode()), disposition, SANDBOX, NO_STORE, *SECURITY_HEADERS]
