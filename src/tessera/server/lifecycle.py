"""Run the service in its own process: its sockets, certificate, signals, startup and shutdown."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import resource
import signal
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import uvloop
from msgspec import Struct, field

from tessera.access import sign_in
from tessera.access.grants import OWNER
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.locations import service_address
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.loggers import get_logger
from tessera.core.proxies import is_loopback
from tessera.core.runtime import Runtime
from tessera.server.endpoints.prometheus import LocalMetricsApp
from tessera.server.running import every, in_background, open_store, running_service
from tessera.server.server import BACKLOG, configure, serving
from tessera.server.service import ServiceParts
from tessera.server.telemetry.request_log import set_up_logging
from tessera.server.telemetry.tracing import create_spans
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
WANTED_FILES: Final = 65_536  # the limit on open files that the service asks for
WARNING_INTERVAL_SECONDS: Final = 60  # between warnings about that limit


def serve(
    parts: ServiceParts,
    started: Callable[[str], None],
    tls: tuple[str, str] | None,
    insecure: bool,
    show_link: Callable[[str], None] | None,
    port_fallback: bool,
) -> None:
    """Run the service until SIGTERM or SIGINT. Call `started` with the URL once requests are being accepted.

    `tls` has the paths of a certificate and its key. `show_link` receives a sign-in link for the web UI. With
    `port_fallback`, a free port is used if the configured port is taken.

    Listening on an address that other machines can reach requires `tls`, `insecure`, or a reverse proxy's
    shared secret (`TESSERA_EDGE_SECRET`). Without any of these, `InvalidRequest` is raised before anything is
    opened.
    """
    settings = parts.settings
    if not (is_loopback(settings.host) or tls is not None or settings.edge_secret or insecure):
        raise InvalidRequest(
            f"refusing to serve without TLS, because {settings.host} is reachable from other machines; "
            "either pass --tls-cert and --tls-key, or set TESSERA_EDGE_SECRET if a reverse proxy "
            "provides TLS, or pass --insecure"
        )
    if settings.metrics_port and settings.metrics_port == settings.port:
        raise InvalidRequest(
            f"TESSERA_METRICS_PORT: {settings.port} is the service's own port; choose a different one"
        )

    certificate = None if tls is None else Certificate(*tls)
    set_up_logging(sys.stderr, parts.runtime, settings.log == "json")
    raise_open_files_limit()
    runner = _ServiceRunner(parts, create_spans(settings), started, certificate, show_link, port_fallback)
    uvloop.run(runner.run())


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
            monitor = OpenFilesMonitor(self.parts.runtime)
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


def _listener(host: str, port: int, error_prefix: str = "") -> socket.socket:
    """Return a socket that is bound but not yet listening.

    Raises `InvalidRequest`, with `error_prefix` before the message, if the address cannot be bound.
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
            ". To use a free port, pass --port 0"
            if error.errno == errno.EADDRINUSE and not error_prefix
            else ""
        )
        raise InvalidRequest(f"{error_prefix}cannot listen on {host}:{port}: {reason}{advice}") from error
    return listener


class Certificate:
    """A certificate and its private key. `context` gives each new connection the latest valid pair."""

    def __init__(self, certificate_path: str, key_path: str) -> None:
        """Load both PEM files. Raise `InvalidRequest`, with their names, if that fails."""
        self._certificate_path = certificate_path
        self._key_path = key_path
        self._contents = self._read()
        self._last_error = ""
        self.context = self._latest = self._load()
        self.context.sni_callback = self._use_latest  # also called if the client sends no name

    def reload(self) -> None:
        """Load the files again if they have changed. If they are invalid, keep the certificate and warn."""
        try:
            contents = self._read()
            if contents != self._contents:
                self._latest = self._load(password=b"")  # a prompt would block the service
                self._contents = contents
                log.info("reloaded the TLS certificate from %s", self._certificate_path)
        except InvalidRequest as error:
            if error.detail != self._last_error:
                log.warning("keeping the previous TLS certificate: %s", error.detail)
            self._last_error = error.detail
        else:
            self._last_error = ""

    def _use_latest(self, connection: ssl.SSLSocket | ssl.SSLObject, name: object, context: object) -> None:
        connection.context = self._latest

    def _read(self) -> list[bytes]:
        """Return the contents of the files, except for a pipe, which can be read only once."""
        paths = [Path(self._certificate_path), Path(self._key_path)]
        try:
            return [path.read_bytes() for path in paths if not path.is_fifo()]
        except OSError as error:
            raise InvalidRequest(
                f"cannot read the TLS file {error.filename}: {error.strerror}; check its path and permissions"
            ) from error

    def _load(self, password: bytes | None = None) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        try:
            context.load_cert_chain(self._certificate_path, self._key_path, password)
        except OSError as error:
            raise InvalidRequest(
                f"cannot load the TLS certificate {self._certificate_path} with the key {self._key_path}: "
                f"{error.strerror}; both must be in PEM format, and belong together"
            ) from error
        return context


def raise_open_files_limit() -> None:
    """Raise the soft limit on open files towards `WANTED_FILES`, as far as the system allows.

    Each connection uses one file. The usual soft limit is 1,024 on Linux and 256 on macOS. At that limit, the
    event loop closes new connections without reporting an error. So the service raises the limit, and checks
    for itself whether it was reached.

    The low default protects programs that call `select`, which fails on descriptors above 1,023. The service
    does not call it, and starts no program that would inherit the limit.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return
    wanted = WANTED_FILES if hard == resource.RLIM_INFINITY else min(WANTED_FILES, hard)
    while wanted > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (ValueError, OSError):  # macOS has a further maximum, which the hard limit does not show
            wanted //= 2
        else:
            return


class OpenFilesMonitor:
    """Logs a warning, at most once a minute, while the process cannot open another file."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._quiet_until_us = runtime.elapsed_us()

    async def poll(self) -> None:
        """Call `check` from a timer."""
        self.check()

    def check(self) -> None:
        """Try to open a file, and warn if no descriptor is free."""
        now_us = self._runtime.elapsed_us()
        if now_us < self._quiet_until_us:
            return
        if shortage := _file_shortage():
            self._quiet_until_us = now_us + WARNING_INTERVAL_SECONDS * SECOND_US
            log.warning("out of file descriptors, so new connections are dropped: %s", shortage)


def _file_shortage() -> str | None:
    """Return the limit that prevents opening a file and how to raise it, or None."""
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        if error.errno == errno.EMFILE:
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            return (
                f"the service has reached its limit of {limit:,} open files; "
                "raise it with `ulimit -n` or systemd's `LimitNOFILE`, and restart the service"
            )
        if error.errno == errno.ENFILE:
            return "the system has reached its limit on open files; raise `fs.file-max` or `kern.maxfiles`"
    return None
