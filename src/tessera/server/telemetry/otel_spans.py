"""OpenTelemetry spans for the service's operations (requires the `otel` extra).

This module is only imported if tracing is enabled. Spans never contain API keys, task inputs, answers,
outputs, error messages or reasons.
"""

from __future__ import annotations

import os
import threading
from contextlib import AbstractContextManager
from http import HTTPMethod
from typing import Any, Final

from opentelemetry import trace
from opentelemetry.trace import Span, SpanKind, StatusCode
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tessera.core.loggers import get_logger
from tessera.core.models import Model
from tessera.core.names import VERSION
from tessera.core.trace_context import of_span
from tessera.queue.models import Lease, Leases, SubmittedAndClaimed

LAST_SPANS_SECONDS: Final = 2.0  # how long a stopping service waits to export its remaining trace spans

log = get_logger("tessera.service")
_W3C: Final = TraceContextTextMapPropagator()
_FAILED: Final = ("internal", "unavailable")  # outcomes that count as server errors
_PROTOCOL: Final = "http/protobuf"
_NO_ROUTE: Final = "-"


class Spans:
    """The service's OpenTelemetry tracer."""

    def __init__(self) -> None:
        """Use the application's tracer provider, or create one from the `OTEL_*` environment variables."""
        if isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
            trace.set_tracer_provider(_create_provider())
        self._tracer = trace.get_tracer("tessera", VERSION)
        self._startup_span = trace.get_current_span()  # may surround the whole service, so it is no parent

    def request(self, traceparent: str | None) -> AbstractContextManager[Span]:
        """Open a span for an HTTP request, as a child of the header `traceparent` if given.

        If the service is mounted in an application that has opened a span for the request, that span is the
        parent, and remains the request's only server span.
        """
        current = trace.get_current_span()
        if current is not self._startup_span and current.get_span_context().is_valid:
            return self._tracer.start_as_current_span("request")
        carrier = {} if traceparent is None else {"traceparent": traceparent}
        return self._tracer.start_as_current_span("request", _W3C.extract(carrier), SpanKind.SERVER)

    def tool_call(self, traceparent: str | None) -> AbstractContextManager[Span]:
        """Open a span for an MCP tool call, as a child of its own `traceparent` or else of its request."""
        parent = None if traceparent is None else _W3C.extract({"traceparent": traceparent})
        return self._tracer.start_as_current_span("tool call", parent, SpanKind.SERVER)

    def here(self) -> str | None:
        """Return the `traceparent` of the current span."""
        return of_span(trace.get_current_span())

    @staticmethod
    def traces_in(result: Any) -> list[str]:
        """Return the `traceparent` of each task leased by a claim.

        The list is empty if `result` contains no leases.
        """
        leases = [result] if isinstance(result, Lease) else []
        if isinstance(result, Leases | SubmittedAndClaimed):
            leases = result.leases
        return [lease.traceparent for lease in leases if lease.traceparent is not None]

    def about(self, params: Model, result: Any, task_traces: list[str]) -> None:
        """Add the queue and task id to the current span, and link the span to each trace in `task_traces`."""
        span = trace.get_current_span()
        for name in ("queue", "task_id"):
            value = getattr(params, name, None) or getattr(result, name, None)
            if isinstance(value, str):
                span.set_attribute(f"tessera.{name}", value)
        for traceparent in task_traces:
            link = trace.get_current_span(_W3C.extract({"traceparent": traceparent})).get_span_context()
            if link.is_valid:
                span.add_link(link)

    def record_response(self, method: str, route: str, status: int) -> None:
        """Give the current span the standard name and attributes of an HTTP request.

        `route` is a path template, or "-" if none matched. `status` is 0 if it is unknown.
        """
        span = trace.get_current_span()
        is_standard = method in HTTPMethod.__members__
        span.set_attribute("http.request.method", method if is_standard else "_OTHER")
        name = method if is_standard else "HTTP"
        if route != _NO_ROUTE:
            span.set_attribute("http.route", route)
            name = f"{name} {route}"
        if status:
            span.set_attribute("http.response.status_code", status)
        span.update_name(name)

    def record_outcome(self, verb: str | None, outcome: str) -> None:
        """Record the outcome on the current span, and name the span after the operation `verb`, if any."""
        span = trace.get_current_span()
        if verb is not None:
            span.update_name(f"tessera.{verb}")
            span.set_attribute("tessera.verb", verb)
        span.set_attribute("tessera.outcome", outcome)
        if outcome in _FAILED:
            span.set_attribute("error.type", outcome)
            span.set_status(StatusCode.ERROR)

    def close(self) -> None:
        """Flush the remaining spans, waiting at most `LAST_SPANS_SECONDS`.

        The provider stays open, because a mounted service can start again. Flushing blocks while the
        collector does not respond, so it runs in a thread.
        """
        flush = getattr(trace.get_tracer_provider(), "force_flush", None)
        if flush is not None:
            thread = threading.Thread(target=flush, name="tessera-last-spans", daemon=True)
            thread.start()
            thread.join(LAST_SPANS_SECONDS)


def _create_provider() -> Any:
    """Create a tracer provider that exports over OTLP, configured by the `OTEL_*` variables."""
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import SERVICE_NAME, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    _warn_of_other_protocol()
    is_named = "OTEL_SERVICE_NAME" in os.environ or SERVICE_NAME in os.environ.get(
        "OTEL_RESOURCE_ATTRIBUTES", ""
    )
    resource = Resource.create({} if is_named else {SERVICE_NAME: "tessera"})
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)  # `close` flushes, with a timeout
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider


def _warn_of_other_protocol() -> None:
    """Warn if the environment asks for a protocol that the exporter does not support.

    This is not an error, because the endpoint may accept both protocols.
    """
    name = "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"
    if not os.environ.get(name):
        name = "OTEL_EXPORTER_OTLP_PROTOCOL"
    protocol = os.environ.get(name, "").strip().lower()
    if protocol not in ("", _PROTOCOL):
        log.warning(
            "%s=%s is not supported, so spans are sent as %s; set the variable to that, and use the "
            "collector's HTTP endpoint (usually port 4318)",
            name,
            protocol,
            _PROTOCOL,
        )
