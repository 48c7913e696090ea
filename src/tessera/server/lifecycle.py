"""Run the service in its own process: its sockets, signals, startup and shutdown."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, Final

import uvloop
from msgspec import Struct, field

from tessera.access import sign_in
from tessera.access.grants import OWNER
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.locations import service_address
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.loggers import get_logger
from tessera.core.proxies import is_loopback
from tessera.core.settings import Settings
from tessera.server import open_files
from tessera.server.endpoints.prometheus import LocalMetricsApp
from tessera.server.running import ServiceParts, every, in_background, open_store, running_service
from tessera.server.server import BACKLOG, configure, serving
from tessera.server.telemetry.request_log import set_up_logging
from tessera.server.telemetry.tracing import create_spans
from tessera.server.tls import Certificate
from tessera.storage.port import AsyncEngine

log = get_logger("tessera.service")
LOOPBACK_ADDRESS: Final = "127.0.0.1"
OPEN_FILES_POLL_SECONDS: Final = 1.0
CERTIFICATE_POLL_SECONDS: Final = 2.0
# The event loop accepts one connection per listener per iteration, which is slow when many clients reconnect
# after a restart. So the listening socket is duplicated this many times.
ACCEPTS_PER_TURN: Final = 16
# The garbage collector's threshold for young objects. The CLI sets a higher one, at which a collection would
# pause all requests for 15 ms.
YOUNG_OBJECTS_MAX: Final = 2_000


def serve(
    parts: ServiceParts,
    started: Callable[[str], None],
    tls: tuple[str, str] | None = None,
    insecure: bool = False,
    show_link: Callable[[str], None] | None = None,
    port_fallback: bool = False,
) -> None:
    """Run the service until SIGTERM or SIGINT. Call `started` with the URL once requests are being accepted.

    `tls` has the paths of a certificate and its key. `show_link` receives a sign-in link for the web UI. With
    `port_fallback`, a free port is used if the configured port is taken.

    Listening on an address that other machines can reach requires `tls`, `insecure`, or a reverse proxy's
    shared secret (`TESSERA_EDGE_SECRET`). Without any of these, `InvalidRequest` is raised before anything is
    opened.
    """
    settings = parts.settings
    _check_protection(settings, tls, insecure)
    _check_metrics_port(settings)
    certificate = None if tls is None else Certificate(*tls)
    set_up_logging(sys.stderr, parts.runtime, settings.log == "json")
    open_files.raise_open_files_limit()
    runner = _ServiceRunner(parts, create_spans(settings), started, certificate, show_link, port_fallback)
    uvloop.run(runner.run())


def _check_protection(settings: Settings, tls: tuple[str, str] | None, insecure: bool) -> None:
    if not (is_loopback(settings.host) or tls is not None or settings.edge_secret or insecure):
        raise InvalidRequest(
            f"refusing to serve without TLS, because {settings.host} is reachable from other machines; "
            "either pass --tls-cert and --tls-key, or set TESSERA_EDGE_SECRET if a reverse proxy "
            "provides TLS, or pass --insecure"
        )


def _check_metrics_port(settings: Settings) -> None:
    if settings.metrics_port and settings.metrics_port == settings.port:
        raise InvalidRequest(
            f"TESSERA_METRICS_PORT: {settings.port} is the service's own port; choose a different one"
        )


class _ServiceRunner(Struct, frozen=True):
    """One run of the service, from startup to shutdown."""

    parts: ServiceParts
    spans: Any
    started: Callable[[str], None]
    certificate: Certificate | None
    show_link: Callable[[str], None] | None
    port_fallback: bool
    stop: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        """Serve until a stop signal arrives, then shut down.

        Shutdown rejects new claims, finishes the running requests and closes the store.
        """
        settings = self.parts.settings
        self._handle_signals()
        create_listener = _listener_or_free if self.port_fallback else _listener
        listener = create_listener(settings.host, settings.port)
        metrics_listener = None
        if settings.metrics_port is not None:
            metrics_listener = _listener(LOOPBACK_ADDRESS, settings.metrics_port, "TESSERA_METRICS_PORT: ")
            _listen(metrics_listener)
        engine = await open_store(self.parts, self.stop)
        if engine is None:
            return
        async with running_service(self.parts, engine, self.spans) as service, AsyncExitStack() as stack:
            monitor = open_files.OpenFilesMonitor(self.parts.runtime)
            timers = [every(OPEN_FILES_POLL_SECONDS, monitor.poll)]
            tls = None
            if self.certificate is not None:
                tls = self.certificate.context
                timers.append(
                    every(CERTIFICATE_POLL_SECONDS, partial(asyncio.to_thread, self.certificate.reload))
                )
            await stack.enter_async_context(in_background(*timers))
            if metrics_listener is not None:  # a loopback port that needs no API key
                log.info("serving metrics at http://%s:%d/metrics", *metrics_listener.getsockname()[:2])
                metrics = configure(
                    LocalMetricsApp(service.exporter).handle, service.reject_malformed, monitor.check
                )
                await stack.enter_async_context(serving(metrics, [metrics_listener]))
            sockets = [_listen(listener), *(listener.dup() for _ in range(ACCEPTS_PER_TURN - 1))]
            async with serving(
                configure(service.handle, service.reject_malformed, monitor.check, tls), sockets
            ):
                await self._announce_until_stopped(self._url(listener), engine)
                service.stop()

    def _handle_signals(self) -> None:
        if threading.current_thread() is not threading.main_thread():
            return  # only the main thread receives signals
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.stop.set)
        if self.certificate is not None:
            loop.add_signal_handler(signal.SIGHUP, self.certificate.reload)

    async def _announce_until_stopped(self, url: str, engine: AsyncEngine) -> None:
        gc.freeze()  # scanning all loaded objects for garbage would pause every request
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        local_url = url.replace("//0.0.0.0:", "//localhost:").replace("//[::]:", "//localhost:")
        with service_address.published(self.parts.settings.store, local_url):
            self.started(url)
            await self._offer_sign_in(engine, local_url)
            await self.stop.wait()

    async def _offer_sign_in(self, engine: AsyncEngine, url: str) -> None:
        """Show the user how to sign in to the web UI.

        Normally, a sign-in link is passed to `show_link`. If that callback is unset, or the service is behind
        a reverse proxy or was started by an agent, a log message suggests `tessera sign-in` instead.
        """
        if self.show_link is not None and not self.parts.settings.edge_secret and not is_agents_process():
            with suppress(TesseraError):
                token = await engine.submit(sign_in.issue_link, OWNER, sign_in.current_user(url))
                self.show_link(sign_in.link(url, token))
                return
        log.info("to sign in to the web UI at %s, run `tessera sign-in`", url)

    def _url(self, listener: socket.socket) -> str:
        host, port = listener.getsockname()[:2]
        scheme = "http" if self.certificate is None else "https"
        return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def _listener_or_free(host: str, port: int) -> socket.socket:
    """Return a socket that listens on `port`, or fall back to a free port if `port` is taken.

    The fallback socket is bound but not yet listening.
    """
    with suppress(InvalidRequest):
        # Listen now: two services that start together can both bind the port, but only one can listen.
        return _listen(_listener(host, port))
    listener = _listener(host, 0)  # this raises if the host was the problem
    log.info("port %d is not available; using port %d", port, listener.getsockname()[1])
    return listener


def _listen(listener: socket.socket) -> socket.socket:
    """Listen on a bound socket and return it. Raise `InvalidRequest` if another process now has the port."""
    try:
        listener.listen(BACKLOG)
    except OSError as error:
        host, port = listener.getsockname()[:2]
        listener.close()
        raise InvalidRequest(f"cannot listen on {host}:{port}: {error.strerror}") from error
    return listener


def _listener(host: str, port: int, prefix: str = "") -> socket.socket:
    """Return a socket that is bound but not yet listening.

    Raises `InvalidRequest`, with `prefix` before the message, if the address cannot be bound.
    """
    try:
        family, kind, proto, _, address = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.socket(family, kind, proto)
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind(address)
        except OSError:
            listener.close()
            raise
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
        advice = (
            ". To use a free port, pass --port 0" if error.errno == errno.EADDRINUSE and not prefix else ""
        )
        raise InvalidRequest(f"{prefix}cannot listen on {host}:{port}: {reason}{advice}") from error
    return listener
