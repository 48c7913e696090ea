"""Tracing helpers that do not import OpenTelemetry. `otel_spans` is loaded only if tracing is enabled."""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module
from typing import Any, Final

from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.models import Model
from tessera.core.settings import Settings
from tessera.core.system.install_hints import HOW_TO_GET_OTEL
from tessera.core.trace_context import well_formed
from tessera.queue.state import briefs
from tessera.server.http.request_parsing import Headers
from tessera.server.http.routes import GUIDE, HEALTHZ, METRICS, OPENAPI, READYZ, RoutedOperation
from tessera.storage.port import AsyncEngine

UNTRACED: Final = (HEALTHZ, READYZ, METRICS, OPENAPI, GUIDE, "/docs", "/pages/")


def create_spans(settings: Settings) -> Any:
    """Return a `Spans` tracer, or None if tracing is off.

    Raises `InvalidRequest` if tracing is on but the `otel` extra is not installed.
    """
    if settings.traces == "off":
        return None
    try:
        return import_module("tessera.server.telemetry.otel_spans").Spans()
    except ImportError as error:
        raise InvalidRequest(f"TESSERA_TRACES: OpenTelemetry is not installed: {HOW_TO_GET_OTEL}") from error


def is_traced(path: str) -> bool:
    """Return True if requests for this path get a span. Probes and static content do not."""
    return not path.startswith(UNTRACED)


def traceparent_of(headers: Headers) -> str | None:
    """Return the request's `traceparent` header if it is well formed, otherwise None."""
    value = headers.single(b"traceparent")
    return None if value is None else well_formed(value.decode("latin-1"))


async def annotate_span(
    spans: Any, engine: AsyncEngine, target: RoutedOperation, params: Model, result: Any
) -> None:
    """Add an operation's queue and task id to the current span, and link the span to the tasks' traces."""
    task_traces: list[str] = spans.traces_in(result)
    task_id = getattr(params, "task_id", None)
    if not task_traces and task_id is not None and not target.row.reads:
        with suppress(TesseraError):  # the operation succeeded, so a failure here must only cost the link
            trace = await engine.read(briefs.trace_of, task_id)
            task_traces = [] if trace is None else [trace]
    spans.about(params, result, task_traces)
