"""OpenTelemetry spans for handlers. Imported only if the application already uses OpenTelemetry."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tessera.core.names import VERSION
from tessera.queue.models import Lease
from tessera.worker.reports import FAILED, LOST


@contextmanager
def attempt_span(lease: Lease) -> Iterator[trace.Span]:
    """Open a span that covers one attempt at a task. The span joins the trace that enqueued the task."""
    carrier = {} if lease.traceparent is None else {"traceparent": lease.traceparent}
    context = TraceContextTextMapPropagator().extract(carrier)
    tracer = trace.get_tracer("tessera", VERSION)
    with tracer.start_as_current_span("tessera.work", context=context, kind=trace.SpanKind.CONSUMER) as span:
        for name in ("queue", "kind", "task_id"):
            span.set_attribute(f"tessera.{name}", getattr(lease, name))
        span.set_attribute("tessera.attempt", lease.attempts)
        span.set_attributes(
            {
                "messaging.system": "tessera",
                "messaging.operation.name": "work",
                "messaging.operation.type": "process",
                "messaging.destination.name": lease.queue,
                "messaging.message.id": lease.task_id,
            }
        )
        yield span


def set_outcome(span: trace.Span, outcome: str) -> None:
    """Record on an attempt's span how the attempt ended."""
    span.set_attribute("tessera.outcome", outcome)
    span.set_status(trace.StatusCode.ERROR if outcome in (FAILED, LOST) else trace.StatusCode.UNSET)


@contextmanager
def step_span(name: str) -> Iterator[None]:
    """Open a span for one run of a step. It omits an error's text, which may quote the task's data."""
    with trace.get_tracer("tessera", VERSION).start_as_current_span(
        "tessera.step",
        attributes={"tessera.step": name},
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        try:
            yield
        except Exception as error:
            span.set_status(trace.StatusCode.ERROR, type(error).__name__)
            raise
