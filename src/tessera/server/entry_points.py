"""Serve a store in a process of its own, or inside another ASGI application."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Sequence
from configparser import ConfigParser
from functools import partial
from typing import Any, cast

from msgspec.structs import replace

from tessera.claims.configured_log import open_log
from tessera.core.errors import InvalidRequest
from tessera.core.locations.store_urls import Where, resolve_store_url
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.settings import Settings, from_environ
from tessera.core.text.text_decoding import setting
from tessera.opening import auto_start_for, loop_engine_factory, open_for_command
from tessera.server.asgi import AsgiApp
from tessera.server.endpoints.prometheus import GaugeSource
from tessera.server.service import ServiceParts
from tessera.storage.port import AsyncEngine


def serve(
    *,
    started: Callable[[str], None],
    tls: tuple[str, str] | None = None,
    insecure: bool = False,
    runtime: Runtime | None = None,
    beside: Iterable[Callable[[], Iterable[Any]]] = (),
    show_link: Callable[[str], None] | None = None,
    port_fallback: bool = False,
    user_mail: Callable[[], Sequence[Any]] | None = None,
    team_stalls: Callable[[], Sequence[Any]] | None = None,
    public_status: bool = True,
    **given: Any,
) -> None:
    """Serve a store over HTTP until SIGTERM.

    Outside the main thread, it serves until the process exits. To add the service to a web application, use
    `asgi_app` instead.

    Args:
        started: Called with the service's URL once it accepts requests.
        tls: The paths of a certificate and its private key.
        insecure: Allow plain HTTP on an address other than loopback.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.
        beside: Sources of extra metrics. Each is a callable that returns the `Gauge`s of a component that
            runs alongside the service.
        show_link: Called with a sign-in link for the web UI, which must not be logged.
        port_fallback: Pick a free port if the configured one is in use.
        user_mail: Returns the unread messages of the user who runs the service, as `Mail.ls` does with
            `include_body`. The web UI shows them only to that user.
        team_stalls: Returns why a repository's started agents make no progress, for the web UI.
        public_status: Show the queues' names and counts to anyone, as in `asgi_app`.
        **given: Settings that override the environment. None values are ignored.

    Raises:
        InvalidRequest: A setting is invalid.
    """
    from tessera.server import lifecycle  # imported lazily: a mounted service does not need uvicorn

    if given.get("store") is None:
        given["store"] = resolve_store_url(None)
    settings = from_environ(os.environ, **given)
    is_public = public_status and _environment_allows_public_status()
    parts = _service_parts(settings, runtime or real_runtime(), owns_loop=True, gauge_sources=beside)
    parts = replace(parts, public_status=is_public, user_mail=user_mail, team_stalls=team_stalls)
    lifecycle.serve(parts, started, tls, insecure, show_link, port_fallback)


def asgi_app(
    store: Where | None = None, *, public_status: bool = True, runtime: Runtime | None = None, **given: Any
) -> AsgiApp:
    """Create an ASGI application that serves a store's HTTP API, MCP endpoint and web UI.

    Requests need API keys, as with `tessera serve`. The store is opened when the lifespan starts.

    Args:
        store: The store's file or database. Defaults to the same store as `tessera.open`.
        public_status: Show the queues' names and counts to anyone, at `/board` and `/v1/health`. If False,
            or if `TESSERA_PUBLIC_STATUS` is `off`, the board redirects to the overview, and `/v1/health`
            needs an API key.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.
        **given: Settings that override the environment, such as `alerts` for `TESSERA_ALERTS`.

    Returns:
        The application. Run it on an ASGI server, or mount it and run its `lifespan`.

    Raises:
        InvalidRequest: A setting is invalid, unknown, or applies only to `tessera serve`.

    Example:
        service = tessera.asgi_app("tessera.db")
        api = FastAPI(lifespan=service.lifespan)
        api.mount("/tessera", service)
    """
    known = set(Settings.__struct_fields__) - {"host", "port", "metrics_port"}
    if unknown := given.keys() - known:
        raise InvalidRequest(f"asgi_app has no setting {min(unknown)!r}; use {', '.join(sorted(known))}")
    settings = from_environ(os.environ, store=resolve_store_url(store), **given)
    is_public = public_status and _environment_allows_public_status()

    def create_parts() -> ServiceParts:
        parts = _service_parts(settings, runtime or real_runtime(), owns_loop=False)
        return replace(parts, public_status=is_public)

    return AsgiApp(create_parts)


def _environment_allows_public_status() -> bool:
    word = setting(os.environ.get("TESSERA_PUBLIC_STATUS", "")).lower() or "on"
    if word not in ConfigParser.BOOLEAN_STATES:
        raise InvalidRequest("TESSERA_PUBLIC_STATUS: expected on or off")
    return ConfigParser.BOOLEAN_STATES[word]


def _engine_factory(
    url: str, runtime: Runtime, *, owns_loop: bool
) -> Callable[[asyncio.AbstractEventLoop], AsyncEngine]:
    """Return a function that opens the engine. In a repository's store, a decision starts the team."""
    open_engine = loop_engine_factory(url, runtime, owns_loop=owns_loop)
    hook = auto_start_for(url, runtime)
    if hook is None:
        return open_engine
    from tessera.team.started.autostart import StartingEngine

    open_store = partial(open_for_command, url, runtime=runtime)
    return lambda loop: cast(AsyncEngine, StartingEngine(open_engine(loop), hook, open_store))


def _service_parts(
    settings: Settings, runtime: Runtime, *, owns_loop: bool, gauge_sources: Iterable[GaugeSource] = ()
) -> ServiceParts:
    open_engine = _engine_factory(settings.store, runtime, owns_loop=owns_loop)
    notifier = None
    if settings.alerts:
        from tessera.monitoring.alerts.notifier import Notifier  # imported only if alert rules are configured
        from tessera.monitoring.alerts.rules_file import read_rules

        notifier = Notifier(read_rules(settings.alerts), runtime)
    return ServiceParts(settings, runtime, open_engine, open_log(runtime), notifier, gauge_sources)
