"""OpenTelemetry spans for handlers. Imported only if the application already uses OpenTelemetry."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.trace import Span, SpanKind
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tessera.core.names import VERSION
from tessera.queue.models import Lease


@contextmanager
def attempt_span(lease: Lease) -> Iterator[Span]:
    """Open a span that covers one attempt at a task. The span joins the trace that enqueued the task."""
    carrier = {} if lease.traceparent is None else {"traceparent": lease.traceparent}
    context = TraceContextTextMapPropagator().extract(carrier)
    tracer = trace.get_tracer("tessera", VERSION)
    with tracer.start_as_current_span("tessera.work", context=context, kind=SpanKind.CONSUMER) as span:
        for name in ("queue", "kind", "task_id"):
            span.set_attribute(f"tessera.{name}", getattr(lease, name))
        span.set_attribute("tessera.attempt", lease.attempts)
        yield span
