"""Routes that upload and download the bytes of blobs and objects.

Uploads are streamed. Downloads support conditional and range requests (RFC 9110, sections 13 and 14).
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from msgspec.structs import replace

from tessera import models
from tessera.access.grants import Caller
from tessera.core.limits import BLOB_BYTES_MAX
from tessera.models import Content, GetBlob, GetObject, Model, ReadStepBlob
from tessera.server.http.request import Exchange, Pairs, Request
from tessera.server.http.request_bodies import BodyReader, Upload, check_body_headers
from tessera.server.http.request_parsing import params_from_url
from tessera.server.http.responses import NOSNIFF, Response, from_result
from tessera.server.http.routes import Route, RoutedOperation
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine

SANDBOX: Final = (b"content-security-policy", b"default-src 'none'; sandbox")
_DOWNLOAD_HEADERS: Final[Pairs] = [
    NOSNIFF,
    (b"content-disposition", b"attachment"),
    SANDBOX,
    (b"accept-ranges", b"bytes"),
]
_IMMUTABLE: Final = (b"cache-control", b"private, max-age=31536000, immutable")  # blobs never change
_REVALIDATE: Final = (b"cache-control", b"private, no-cache")


class BlobRoutes:
    """Handlers for operations whose request or response body is raw bytes."""

    def __init__(self, engine: AsyncEngine, bodies: BodyReader) -> None:
        self._engine = engine
        self._bodies = bodies

    async def put(self, target: RoutedOperation, caller: Caller, params: Model, request: Request) -> Response:
        """Run an upload, reading the body in chunks and stopping at the size limit."""
        check_body_headers(request.headers, BLOB_BYTES_MAX)
        operation = target.row.start(caller, params, None)
        result = await run_steps_async(operation, self._engine, caller, Upload(request.exchange).read)
        return from_result(target.row, result)

    async def get(
        self,
        route: Route,
        target: RoutedOperation,
        caller: Caller,
        url_params: tuple[dict[str, str], dict[str, str]],
        request: Request,
    ) -> Response:
        """Respond with the bytes of a blob or object, or with the requested byte range.

        Conditional headers such as `If-None-Match` and `If-Match` can make the response a 304 or 412 instead.
        """
        path_params, fields = url_params
        params = params_from_url(target.row, path_params, fields, request.headers)
        assert isinstance(params, GetBlob | GetObject | ReadStepBlob)
        if request.method == "HEAD":
            params = replace(params, range=None)  # `Range` applies only to GET
        condition = request.headers.single(b"if-match")
        if condition is not None:
            meta = await self._meta(route, caller, path_params, fields)
            if not _matches_etag(condition, meta.sha256):
                return Response(HTTPStatus.PRECONDITION_FAILED, [_etag(meta.sha256), _caching(params)])
        condition = request.headers.single(b"if-none-match")
        if condition is not None:
            meta = await self._meta(route, caller, path_params, fields)
            if _matches_etag(condition, meta.sha256, weak=True):
                return Response(HTTPStatus.NOT_MODIFIED, [_etag(meta.sha256), _caching(params)])
        if params.range is not None and (condition := request.headers.single(b"if-range")) is not None:
            meta = await self._meta(route, caller, path_params, fields)
            if condition != _etag(meta.sha256)[1]:
                params = replace(params, range=None)  # the client's partial copy is out of date
        content: Content = await self._engine.read(target.run, caller, params)
        self._bodies.check_budget(content.length)
        return StreamedContent(content, _content_headers(content, _caching(params)), self._bodies)

    async def _meta(
        self, route: Route, caller: Caller, path_params: dict[str, str], fields: dict[str, str]
    ) -> Any:
        """Fetch the metadata of a blob or object, such as its hash, as a GET with `?meta=true` would."""
        target = route.target("GET", {"meta": "true"})
        assert target is not None
        params = models.convert({**path_params, **fields}, target.row.request)
        return await self._engine.read(target.run, caller, params)


class StreamedContent(Response):
    """A response that streams the bytes of a blob or object in chunks."""

    def __init__(self, content: Content, headers: Pairs, bodies: BodyReader) -> None:
        status = HTTPStatus.PARTIAL_CONTENT if content.partial else HTTPStatus.OK
        super().__init__(status, headers)
        self._content = content
        self._bodies = bodies

    async def send(self, extra_headers: Pairs, exchange: Exchange) -> None:
        """Send the chunks as fast as the client reads them. The server disconnects a client that stalls."""
        with self._bodies.holding(self._content.length):
            exchange.start(self.status, [*self.headers, *extra_headers], self._content.length)
            for piece in self._content.pieces:
                await exchange.write(piece)
            await exchange.end()


def _content_headers(content: Content, caching: tuple[bytes, bytes]) -> Pairs:
    headers = [
        *_DOWNLOAD_HEADERS,
        caching,
        _etag(content.sha256),
        (b"x-sha256", content.sha256.encode()),
        (b"content-type", content.content_type.encode()),
    ]
    if content.partial:
        last = content.first + content.length - 1
        headers.append((b"content-range", b"bytes %d-%d/%d" % (content.first, last, content.size)))
    if content.version is not None and content.created_at is not None:
        headers += [
            (b"x-version", b"%d" % content.version),
            (b"x-created-at", content.created_at.encode()),
        ]
    return headers


def _etag(sha256: str) -> tuple[bytes, bytes]:
    return b"etag", b'"%s"' % sha256.encode()


def _matches_etag(header: bytes, sha256: str, *, weak: bool = False) -> bool:
    """Return True if an `If-Match` or `If-None-Match` value matches the hash.

    `weak` also accepts weak entity tags, as `If-None-Match` requires.
    """
    tags = [tag.strip() for tag in header.split(b",")]
    if weak:
        tags = [tag.removeprefix(b"W/") for tag in tags]
    return b"*" in tags or _etag(sha256)[1] in tags


def _caching(params: Model) -> tuple[bytes, bytes]:
    return _IMMUTABLE if isinstance(params, GetBlob) else _REVALIDATE
