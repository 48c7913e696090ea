"""Serve a stream from an application's own web server.

Why: docs/decisions/applications.md#serving-a-stream
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import aclosing
from typing import Any

import msgspec

from tessera import models
from tessera.core import limits
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.network.asgi_servers import EXIT_POLL_SECONDS, is_server_exiting
from tessera.durable.stream_reader import Poller
from tessera.queue.transcripts import server_sent
from tessera.worker.outages import Outage


class EventResponse:
    """The response to one request for a stream. Call `open`, and then iterate over a body."""

    def __init__(self, poller: Poller, read: Callable[..., models.StreamPage], place: dict[str, Any]) -> None:
        """`read` is called with the items of `place`, and returns the first page."""
        self._poller = poller
        self._read = read
        self._place = place
        self._start = server_sent.KEEPALIVE
        self._has_more = False

    def open(self) -> tuple[int, dict[str, str]]:
        """Read the first page, and return the status and the headers.

        During an outage, the response is an empty stream. A browser retries that, but not an error status.
        """
        try:
            with Outage():
                page = self._read(**self._place)
                if server_sent.is_exhausted(self._place["after"], page):
                    self._start = b""
                    return 204, server_sent.HEADERS
                self._start += server_sent.encode(page)
                self._place["after"] = page.cursor
                self._has_more = not page.ended
        except (NotFound, InvalidRequest) as error:
            self._start = msgspec.json.encode(error.problem())
            return error.status, server_sent.HEADERS | {"content-type": "application/problem+json"}
        return 200, server_sent.HEADERS

    def body(self) -> Iterator[bytes]:
        """Yield the body for a WSGI server, which notices a disconnect when it writes."""
        yield self._start
        if self._has_more:
            for page in self._poller.pages(self._place, limits.STREAM_KEEPALIVE_SECONDS):
                yield server_sent.encode(page) if page else server_sent.KEEPALIVE

    async def body_async(self) -> AsyncIterator[bytes]:
        """Yield the body for an ASGI server, until the stream ends or the server shuts down."""
        yield self._start
        if not self._has_more:
            return
        idle_seconds = 0.0
        async with aclosing(self._poller.pages_async(self._place, EXIT_POLL_SECONDS)) as pages:
            async for page in pages:
                if is_server_exiting():
                    return
                idle_seconds += EXIT_POLL_SECONDS
                if page or idle_seconds >= limits.STREAM_KEEPALIVE_SECONDS:
                    idle_seconds = 0.0
                    yield server_sent.encode(page) if page else server_sent.KEEPALIVE


def respond(request: Any, poller: Poller, read: Callable[..., models.StreamPage], **place: Any) -> Any:
    """Return a response of the framework that has created `request`, and import no other."""
    is_django = hasattr(request, "META")
    is_asgi = hasattr(request, "scope")
    if not (is_django or any(each.__module__ == "starlette.requests" for each in type(request).__mro__)):
        raise TypeError(
            f"stream_response needs a request of FastAPI, Starlette or Django, not {type(request).__name__}. "
            "In another framework, send event.server_sent() for each event of handle.stream()"
        )
    place["after"] = request.headers.get("last-event-id") or place["after"]
    events = EventResponse(poller, read, place)
    if not is_django:
        from tessera.durable.streams.starlette_response import DeferredResponse

        return DeferredResponse(events.open, events.body_async())
    from django.http import StreamingHttpResponse

    status, headers = events.open()
    headers = headers | {"content-encoding": "identity"}  # or else GZipMiddleware holds events back
    return StreamingHttpResponse(
        events.body_async() if is_asgi else events.body(), status=status, headers=headers
    )
