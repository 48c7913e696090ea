"""Follow tasks' streams, and serve them from an application's own web server.

A task's *stream* is the output that its steps emit while they run, such as a model's tokens. A reader's
`place` is a dict of arguments for `Tessera.stream`, whose `after` cursor advances with each page. One thread
polls the store for all readers of an app, with one request.

Why: docs/decisions/applications.md#serving-a-stream
"""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import aclosing, suppress
from typing import Any, Final, TypeAlias
from weakref import WeakSet

import msgspec

from tessera import models
from tessera.core import limits
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import SECOND_US, STREAMS_PER_REQUEST_MAX
from tessera.core.system.asgi_shutdown import EXIT_POLL_SECONDS, is_server_exiting
from tessera.core.system.fork_detection import after_fork, notice_fork
from tessera.durable.deploying.connection import Connection
from tessera.queue.transcripts import stream_format
from tessera.worker.outages import Outage

POLL_SECONDS_MIN: Final = 0.008
POLL_SECONDS_MAX: Final = 0.2
POLL_SHARE: Final = 0.02  # of the time since the last event
LINGER_SECONDS: Final = 1.0  # before the thread ends, once no reader waits
Page: TypeAlias = "Future[models.StreamPage] | asyncio.Future[models.StreamPage]"
Outcome: TypeAlias = "tuple[Page, models.StreamPage | Exception]"


class Stream:
    """The events of a task's stream, from a given place until the task has ended.

    Iterate over it with `for` or `async for`. Each event is a `tessera.models.StreamEvent`.
    """

    def __init__(self, poller: Poller, task_id: str, after: str | None, **options: bool) -> None:
        """Use `Handle.stream` to create a stream.

        Args:
            poller: Reads the store for all streams of an app.
            task_id: The task's id.
            after: The id of the last event that was received, or None to start at the beginning.
            **options: Further arguments of `Tessera.stream`.
        """
        self._poller = poller
        self._place = {"task_id": task_id, "after": after, **options}

    def __iter__(self) -> Iterator[models.StreamEvent]:
        for page in self._poller.pages(self._place):
            yield from page.events if page else ()

    async def __aiter__(self) -> AsyncIterator[models.StreamEvent]:
        async for page in self._poller.pages_async(self._place):
            for event in page.events if page else ():
                yield event


class Poller:
    """Waits for the next pages of streams. It reads nothing ahead, so a slow reader costs no memory."""

    def __init__(self, connection: Callable[[], Connection]) -> None:
        self._connection = connection
        self.reset()
        _pollers.add(self)

    def reset(self) -> None:
        """Start without readers or a thread. In a forked child, those belong to the parent."""
        self._wanted: dict[Page, dict[str, Any]] = {}
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._active_us = 0

    def pages(
        self, place: dict[str, Any], seconds: float | None = None
    ) -> Iterator[models.StreamPage | None]:
        """Yield a stream's pages until it ends, and None whenever `seconds` pass without one."""
        place = dict(place)
        page = None
        while not (page and page.ended):
            future: Future[models.StreamPage] = Future()
            self._request(future, place)
            try:
                while not wait([future], seconds).done:
                    yield None
            finally:
                future.cancel()
            page = future.result()
            yield page

    async def pages_async(
        self, place: dict[str, Any], seconds: float | None = None
    ) -> AsyncGenerator[models.StreamPage | None]:
        """Yield a stream's pages as `pages` does, without blocking the event loop."""
        place = dict(place)
        page = None
        while not (page and page.ended):
            future: asyncio.Future[models.StreamPage] = asyncio.get_running_loop().create_future()
            self._request(future, place)
            try:
                while not (await asyncio.wait([future], timeout=seconds))[0]:
                    yield None
            finally:
                future.cancel()
            page = future.result()
            yield page

    def _request(self, future: Page, place: dict[str, Any]) -> None:
        """Resolve `future` with the next page that has events or ends the stream, and advance `place`."""
        notice_fork()
        with self._changed:
            self._wanted[future] = place
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="tessera-streams", daemon=True)
                self._thread.start()
            self._active_us = self._connection().runtime.elapsed_us()
            self._changed.notify()

    def _run(self) -> None:
        outage = Outage()
        while reads := self._waiting():
            runtime = self._connection().runtime  # `App.using` can replace the store
            start_us = runtime.elapsed_us()
            for first in range(0, len(reads), STREAMS_PER_REQUEST_MAX):
                self._deliver(self._poll(reads[first : first + STREAMS_PER_REQUEST_MAX], outage))
            now_us = runtime.elapsed_us()
            idle_seconds = (now_us - self._active_us) / SECOND_US
            poll_seconds = (now_us - start_us) / SECOND_US
            pause = min(max(POLL_SECONDS_MIN, idle_seconds * POLL_SHARE), POLL_SECONDS_MAX)
            # Not `runtime.sleep`: a reader must not advance a fake clock, which would expire leases.
            threading.Event().wait(POLL_SECONDS_MAX if outage.error else max(pause - poll_seconds, pause / 3))

    def _waiting(self) -> list[tuple[Page, dict[str, Any]]]:
        """Return the readers that wait. If none appears for a while, return [] to end the thread."""
        with self._changed:
            self._wanted = {future: place for future, place in self._wanted.items() if not future.done()}
            if not self._changed.wait_for(lambda: self._wanted, LINGER_SECONDS):
                self._thread = None
            return list(self._wanted.items())

    def _poll(self, reads: list[tuple[Page, dict[str, Any]]], outage: Outage) -> list[Outcome]:
        """Read the streams once, and return the outcomes of the readers whose wait is over."""
        outcomes: list[Outcome] = []
        try:
            with outage:
                pages = self._connection().store.streams(place for _, place in reads).pages
                for (future, place), page in zip(reads, pages, strict=True):
                    place["after"] = page.cursor
                    if page.events or page.ended:
                        outcomes.append((future, page))
        except Exception as error:  # it belongs to one of the readers
            if len(reads) == 1:
                return [(reads[0][0], error)]
            return [outcome for read in reads for outcome in self._poll([read], outage)]
        return outcomes

    def _deliver(self, outcomes: list[Outcome]) -> None:
        """Pass outcomes to their readers, and wake each event loop only once."""
        by_loop: dict[asyncio.AbstractEventLoop | None, list[Outcome]] = defaultdict(list)
        with self._changed:
            for future, outcome in outcomes:
                del self._wanted[future]
                loop = future.get_loop() if isinstance(future, asyncio.Future) else None
                by_loop[loop].append((future, outcome))
        for loop, loop_outcomes in by_loop.items():
            if loop is None:
                _resolve(loop_outcomes)
            else:
                with suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(_resolve, loop_outcomes)


def _resolve(outcomes: Iterable[Outcome]) -> None:
    for future, outcome in outcomes:
        with suppress(InvalidStateError, asyncio.InvalidStateError):  # the reader has left
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)


_pollers: WeakSet[Poller] = WeakSet()


def _reset_all() -> None:
    for poller in _pollers:
        poller.reset()


after_fork(_reset_all)


class EventResponse:
    """The response to one request for a stream. Call `open`, and then iterate over a body."""

    def __init__(self, poller: Poller, read: Callable[..., models.StreamPage], place: dict[str, Any]) -> None:
        """`read` is called with the items of `place`, and returns the first page."""
        self._poller = poller
        self._read = read
        self._place = place
        self._start = stream_format.KEEPALIVE
        self._has_more = False

    def open(self) -> tuple[int, dict[str, str]]:
        """Read the first page, and return the status and the headers.

        During an outage, the response is an empty stream. A browser retries that, but not an error status.
        """
        try:
            with Outage():
                page = self._read(**self._place)
                if stream_format.is_exhausted(self._place["after"], page):
                    self._start = b""
                    return 204, stream_format.HEADERS
                self._start += stream_format.encode_page(page)
                self._place["after"] = page.cursor
                self._has_more = not page.ended
        except (NotFound, InvalidRequest) as error:
            self._start = msgspec.json.encode(error.problem())
            return error.status, stream_format.HEADERS | {"content-type": "application/problem+json"}
        return 200, stream_format.HEADERS

    def body(self) -> Iterator[bytes]:
        """Yield the body for a WSGI server, which notices a disconnect when it writes."""
        yield self._start
        if self._has_more:
            for page in self._poller.pages(self._place, limits.STREAM_KEEPALIVE_SECONDS):
                yield stream_format.encode_page(page) if page else stream_format.KEEPALIVE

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
                    yield stream_format.encode_page(page) if page else stream_format.KEEPALIVE


def respond(request: Any, poller: Poller, read: Callable[..., models.StreamPage], **place: Any) -> Any:
    """Return a response of the framework that has created `request`, and import no other."""
    is_django = hasattr(request, "META")
    is_asgi = hasattr(request, "scope")
    if not (is_django or any(base.__module__ == "starlette.requests" for base in type(request).__mro__)):
        raise TypeError(
            f"stream_response needs a request of FastAPI, Starlette or Django, not {type(request).__name__}. "
            "In another framework, send event.server_sent() for each event of handle.stream()"
        )
    place["after"] = request.headers.get("last-event-id") or place["after"]
    events = EventResponse(poller, read, place)
    if not is_django:
        from tessera.durable.starlette_response import DeferredResponse

        return DeferredResponse(events.open, events.body_async())
    from django.http import StreamingHttpResponse

    status, headers = events.open()
    headers = headers | {"content-encoding": "identity"}  # or else GZipMiddleware holds events back
    return StreamingHttpResponse(
        events.body_async() if is_asgi else events.body(), status=status, headers=headers
    )
