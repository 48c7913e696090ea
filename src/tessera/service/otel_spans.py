"""OpenTelemetry spans for the service's operations (requires the `otel` extra).

This module is only imported if tracing is enabled. Spans never contain API keys, task inputs, answers,
outputs, error messages or reasons.
"""

from __future__ import annotations

import os
import threading
from contextlib import AbstractContextManager
from typing import Any, Final

from opentelemetry import trace
from opentelemetry.trace import Span, SpanKind, StatusCode
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tessera.core.limits import LAST_SPANS_SECONDS
from tessera.core.models import Model
from tessera.core.names import VERSION
from tessera.core.trace_context import of_span
from tessera.features.queue.models import Lease, Leases, SubmittedAndClaimed

_W3C: Final = TraceContextTextMapPropagator()
_FAILED: Final = ("internal", "unavailable")  # outcomes that count as server errors


class Spans:
    """The service's OpenTelemetry tracer."""

    def __init__(self) -> None:
        """Use the application's tracer provider, or create one from the `OTEL_*` environment variables."""
        self._own_provider = None
        if isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
            self._own_provider = _create_provider()
            trace.set_tracer_provider(self._own_provider)
        self._tracer = trace.get_tracer("tessera", VERSION)

    def request(self, traceparent: str | None) -> AbstractContextManager[Span]:
        """Open a server span for a request or tool call, as a child of `traceparent` if given."""
        carrier = {} if traceparent is None else {"traceparent": traceparent}
        return self._tracer.start_as_current_span(
            "request", context=_W3C.extract(carrier), kind=SpanKind.SERVER
        )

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

    def record_outcome(self, verb: str | None, name: str, outcome: str, status: int | None = None) -> None:
        """Record the outcome on the current span, and rename the span.

        The span is named after the operation `verb`. If `verb` is None, `name` is used instead.
        """
        span = trace.get_current_span()
        span.update_name(name if verb is None else f"tessera.{verb}")
        if verb is not None:
            span.set_attribute("tessera.verb", verb)  # a rejected request has no other attributes
        span.set_attribute("tessera.outcome", outcome)
        if status is not None:
            span.set_attribute("http.response.status_code", status)
        if outcome in _FAILED:
            span.set_status(StatusCode.ERROR)

    def close(self) -> None:
        """Flush the remaining spans, waiting at most `LAST_SPANS_SECONDS`.

        OpenTelemetry's shutdown has no timeout option and takes up to 30 seconds if the collector does not
        respond.
        """
        if self._own_provider is not None:
            shutdown_thread = threading.Thread(
                target=self._own_provider.shutdown, name="tessera-last-spans", daemon=True
            )
            shutdown_thread.start()
            shutdown_thread.join(LAST_SPANS_SECONDS)


def _create_provider() -> Any:
    """Create a tracer provider that exports over OTLP, configured by the `OTEL_*` variables."""
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import SERVICE_NAME, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    is_named = "OTEL_SERVICE_NAME" in os.environ or SERVICE_NAME in os.environ.get(
        "OTEL_RESOURCE_ATTRIBUTES", ""
    )
    resource = Resource.create({} if is_named else {SERVICE_NAME: "tessera"})
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)  # `close` does this, with a timeout
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider
