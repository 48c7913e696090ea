"""Stream the event log and the output of tasks to clients as server-sent events."""

from __future__ import annotations

from typing import Any, Final

from tessera.access.grants import Caller
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.loggers import get_logger
from tessera.queue.transcripts.models import StreamPage
from tessera.queue.transcripts.stream_format import is_exhausted
from tessera.server.claims.notifier import LOG, Notifier
from tessera.server.claims.waiting import until_disconnect
from tessera.server.endpoints.event_stream import Followed, Stream, apply_last_event_id
from tessera.server.http.exchange import ClientDisconnected, Pairs
from tessera.server.http.request import Request
from tessera.server.http.responses import NO_STORE, Response
from tessera.server.http.routes import RoutedOperation
from tessera.storage.port import AsyncEngine

STREAMS_MAX: Final = 256  # concurrent event stream subscribers

log = get_logger("tessera.service")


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

        params = apply_last_event_id(params, request.headers)
        stream = Stream(request, read_page, params, lambda: self._stopping)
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
