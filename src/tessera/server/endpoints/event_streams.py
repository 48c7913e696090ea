"""Stream the event log and the output of tasks to clients as server-sent events.

Each event is sent once, and only after it is durable.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec
from msgspec import structs

from tessera.access.grants import Caller
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import INTEGER_MAX, STREAM_KEEPALIVE_SECONDS
from tessera.core.loggers import get_logger
from tessera.models import Event, Events, ListEvents, ReadStream, StreamPage
from tessera.queue.transcripts import stream_format
from tessera.queue.transcripts.stream_format import is_exhausted
from tessera.server.http.request import ClientDisconnected, Pairs, Request
from tessera.server.http.request_parsing import Headers
from tessera.server.http.responses import NO_STORE, Response
from tessera.server.http.routes import RoutedOperation
from tessera.server.long_polling import until_disconnect
from tessera.server.notifier import LOG, Notifier, until_changed
from tessera.storage.port import AsyncEngine

STREAMS_MAX: Final = 256  # concurrent event stream subscribers
STREAM_PAGE: Final = 500  # events read per poll of a stream
STREAM_POLL_SECONDS: Final = 0.05  # between polls, so that bursts of events are sent in batches
_HEADERS: Final = [(name.encode(), value.encode()) for name, value in stream_format.HEADERS.items()]
_SEQ: Final = re.compile(rb"[0-9]{1,16}")
_IDLE_POLL_SECONDS: Final = 0.25  # the longest pause in polling a task's output, which sends no notification

log = get_logger("tessera.service")
Followed = ListEvents | ReadStream
ReadPage = Callable[[Followed], Awaitable[Events | StreamPage]]


class EventStreams:
    """The open event streams of a service, limited to `STREAMS_MAX`."""

    def __init__(self, engine: AsyncEngine, notifier: Notifier) -> None:
        self._engine = engine
        self._notifier = notifier
        self._stopping = False
        self.count = 0

    def stop(self) -> None:
        """Reject new streams and let the open ones finish."""
        self._stopping = True

    async def follow(
        self, request: Request, target: RoutedOperation, caller: Caller, params: Followed, headers: Pairs
    ) -> Response | None:
        """Stream events until the client disconnects or the service stops.

        Returns a response only if there is nothing to stream. Raises `Unavailable` if too many are open.
        """
        if self.count >= STREAMS_MAX or self._stopping:
            raise Unavailable("cannot open another event stream now; try again later", definite=True)

        async def read_page(page: Followed) -> Any:
            return await self._engine.read(target.run, caller, page)

        params = _apply_last_event_id(params, request.headers)
        stream = _Stream(request, read_page, params, lambda: self._stopping)
        self.count += 1
        try:
            with self._notifier.listening(LOG) as changed:
                first = await read_page(params)
                if isinstance(first, StreamPage) and is_exhausted(str(params.after), first):
                    return Response(204, [NO_STORE])
                await stream.start(headers, first)
                try:
                    await until_disconnect(stream.follow(changed), request.exchange.wait_for_disconnect)
                except (TesseraError, ClientDisconnected) as error:
                    log.info("event stream ended: %s", type(error).__name__)
                await request.exchange.end()
        finally:
            self.count -= 1
        return None


def _apply_last_event_id(params: Followed, headers: Headers) -> Followed:
    """Apply the `Last-Event-ID` header, which overrides the `after` parameter."""
    last = headers.get(b"last-event-id")
    if last is None:
        return params
    if isinstance(params, ReadStream):
        return structs.replace(params, after=last[:200].decode("ascii", errors="replace"))
    if not _SEQ.fullmatch(last) or int(last) > INTEGER_MAX:
        raise InvalidRequest("the Last-Event-ID header is not an event sequence number")
    return structs.replace(params, after=int(last))


class _Stream:
    """One client's stream of server-sent events."""

    def __init__(
        self, request: Request, read_page: ReadPage, params: Followed, stopping: Callable[[], bool]
    ) -> None:
        self._exchange = request.exchange
        self._read_page = read_page
        self._params = (
            structs.replace(params, limit=STREAM_PAGE) if isinstance(params, ListEvents) else params
        )
        self._has_ended = False
        self._stopping = stopping

    async def start(self, extra_headers: Pairs, first: Events | StreamPage) -> None:
        """Send the response headers and `first`, the first page of events.

        The caller reads that page beforehand, so that an invalid API key can still be reported with an HTTP
        error status.
        """
        self._exchange.start(200, [*_HEADERS, *extra_headers])
        await self._exchange.write(stream_format.KEEPALIVE)
        await self._send_page(first)

    async def follow(self, changed: asyncio.Event) -> None:
        """Send new events until the service stops, the followed task ends, or this task is cancelled.

        Every read checks the API key again, so revoking the key ends the stream with an error.
        """
        idle_seconds = 0.0
        while not (self._stopping() or self._has_ended):
            before = self._params.after
            page = await self._read_page(self._params)
            await self._send_page(page)
            if self._params.after != before:  # the cursor also passes entries that this reader does not get
                idle_seconds = 0.0 if page.events else idle_seconds + STREAM_POLL_SECONDS
                await asyncio.sleep(STREAM_POLL_SECONDS)
            elif isinstance(self._params, ReadStream):
                pause = min(STREAM_POLL_SECONDS + idle_seconds / 20, _IDLE_POLL_SECONDS)
                await asyncio.sleep(pause)
                idle_seconds += pause
            else:
                await until_changed(changed, STREAM_KEEPALIVE_SECONDS)
                idle_seconds += 1.0  # the longest that `until_changed` waits
            if idle_seconds >= STREAM_KEEPALIVE_SECONDS:
                idle_seconds = 0.0
                await self._exchange.write(stream_format.KEEPALIVE)

    async def _send_page(self, page: Events | StreamPage) -> None:
        if isinstance(page, StreamPage):
            if page.events or page.ended:
                await self._exchange.write(stream_format.encode_page(page))
            self._params = structs.replace(self._params, after=page.cursor)
            self._has_ended = bool(page.ended)
        elif page.events:
            await self._exchange.write(b"".join(_encode_event(event) for event in page.events))
            self._params = structs.replace(self._params, after=page.events[-1].seq)


def _encode_event(event: Event) -> bytes:
    head = f"id: {event.seq}\nevent: {event.type}\ndata: ".encode()
    return head + msgspec.json.encode(event) + b"\n\n"
