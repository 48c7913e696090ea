"""The service as an ASGI application, to mount in a web framework or to run on any ASGI server.

Why: docs/decisions/service.md#the-asgi-application-is-a-guest
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

from tessera.core.errors import Unavailable
from tessera.core.limits import STOP_SECONDS_MAX
from tessera.core.loggers import get_logger
from tessera.core.names import API_KEY_PATTERN
from tessera.core.system.asgi_shutdown import EXIT_POLL_SECONDS, is_server_exiting
from tessera.server.http import responses
from tessera.server.http.request import Exchange, Receive, Request, Scope, Send
from tessera.server.running import in_background, open_store, running_service
from tessera.server.service import Service, ServiceParts
from tessera.server.telemetry.tracing import create_spans

log = get_logger("tessera.service")
Handler = Callable[[Request], Awaitable[None]]


class AsgiApp:
    """The HTTP API, the MCP endpoint and the web UI as an ASGI application. `tessera.asgi_app` creates it."""

    def __init__(self, create_parts: Callable[[], ServiceParts]) -> None:
        self._create_parts = create_parts
        self._service: Service | None = None
        self._requests: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def lifespan(self, app: object = None) -> AsyncIterator[None]:
        """Open the store, and run the timers and alerts, for the duration of an `async with` block.

        Frameworks do not start mounted applications. Pass this method as their `lifespan`, or enter it in
        your own. At the end, it stops long polls and streams, finishes other requests and closes the store.

        Args:
            app: The application that the framework passes. It is not used.

        Returns:
            An asynchronous context manager.

        Raises:
            Unavailable: The store cannot be opened.
            RuntimeError: The service is already running.
        """
        if self._service is not None:
            raise RuntimeError("this Tessera service is already running; enter its lifespan only once")
        parts = self._create_parts()
        spans = create_spans(parts.settings)
        exiting = asyncio.Event()
        async with in_background(_watch_server(exiting.set)):
            engine = await open_store(parts, exiting)
        if engine is None:
            raise Unavailable("the server was stopped while it waited for the store", definite=True)
        async with (
            running_service(parts, engine, spans) as service,
            in_background(_watch_server(service.stop)),
        ):
            self._service = service
            try:
                yield
            finally:
                self._service = None
                service.stop()
                await self._finish_requests()

    def beside(
        self, app: Callable[..., Awaitable[None]], path: str = "/tessera"
    ) -> Callable[..., Awaitable[None]]:
        """Combine the service with an ASGI application that has no mounts and no lifespan, such as Django's.

        Args:
            app: The application, which gets all requests outside `path`.
            path: The path below which the service responds.

        Returns:
            The combined ASGI application.

        Example:
            application = tessera.asgi_app().beside(get_asgi_application())
        """
        mount = f"/{path.strip('/')}"

        async def combined(scope: Scope, receive: Receive, send: Send) -> None:
            root_path = scope.get("root_path", "").rstrip("/")
            if scope["type"] == "lifespan":
                await self(scope, receive, send)
            elif f"{scope['path']}/".startswith((f"{root_path}{mount}/", f"{mount}/")):
                scope.update(root_path=root_path + mount, app_root_path=root_path)
                await self(scope, receive, send)
            else:
                await app(scope, receive, send)

        return combined

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request, or the server's startup and shutdown. WebSocket connections are refused."""
        if scope["type"] == "http":
            await serve_request(partial(self._handle, scope), scope, receive, send)
        elif scope["type"] == "lifespan":
            await self._serve_lifespan(receive, send)
        else:
            await send({"type": "websocket.close"})

    async def _serve_lifespan(self, receive: Receive, send: Send) -> None:
        event = await receive()
        try:
            async with self.lifespan():
                await send({"type": "lifespan.startup.complete"})
                event = await receive()
        except Exception as error:
            await send({"type": f"{event['type']}.failed", "message": str(error)})
            raise
        await send({"type": "lifespan.shutdown.complete"})

    async def _handle(self, scope: Scope, request: Request) -> None:
        _redact_url(scope)
        if self._service is None:
            detail = (
                "the service is not running; the application that mounts it must run its lifespan, "
                "as in FastAPI(lifespan=service.lifespan)"
            )
            responses.from_error(Unavailable(detail, definite=True)).reply([], request.exchange)
            return
        task = asyncio.create_task(self._service.handle(request))
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)
        # If middleware cancels this call, the handler sees a disconnect, and releases what it claimed.
        await asyncio.shield(task)

    async def _finish_requests(self) -> None:
        if not self._requests:
            return
        _, unfinished = await asyncio.wait(self._requests, timeout=STOP_SECONDS_MAX)
        for task in unfinished:
            log.error("cancelling a request that did not finish within %d s", STOP_SECONDS_MAX)
            task.cancel()


async def serve_request(handler: Handler, scope: Scope, receive: Receive, send: Send) -> None:
    """Pass an ASGI server's HTTP request to `handler`, and send its response."""
    exchange = Exchange(scope, receive, send)
    request = Request(scope, exchange)
    try:
        await handler(request)
        await exchange.flush()
    finally:
        exchange.close()


def _redact_url(scope: Scope) -> None:
    """Remove any API key from the URL in `scope`, from which the server will write its access log."""
    scope["path"] = re.sub(API_KEY_PATTERN, "REDACTED", scope["path"])
    for name in ("raw_path", "query_string"):
        if scope.get(name):
            scope[name] = re.sub(API_KEY_PATTERN.encode(), b"REDACTED", scope[name])


async def _watch_server(on_exit: Callable[[], None]) -> None:
    while not is_server_exiting():
        await asyncio.sleep(EXIT_POLL_SECONDS)
    on_exit()
