"""Propagate W3C trace context between programs.

This module never imports OpenTelemetry. If the application has imported it, the current span provides the
context. Otherwise the context is the one that arrived with the task or request.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

_TRACEPARENT: Final = re.compile(
    "(?P<version>[0-9a-f]{2})-(?P<trace>[0-9a-f]{32})-(?P<parent>[0-9a-f]{16})-(?P<flags>[0-9a-f]{2})"
    r"(?P<more>-.*)?\Z"
)
_inherited: ContextVar[str | None] = ContextVar("tessera_traceparent", default=None)


def current() -> str | None:
    """Return the current trace context as a `traceparent` value, or None if there is none."""
    # The function is missing while another thread is still importing the module.
    get_current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if get_current_span is not None:
        traceparent = of_span(get_current_span())
        if traceparent is not None:
            return traceparent
    return _inherited.get()


def of_span(span: Any) -> str | None:
    """Return the `traceparent` of an OpenTelemetry span, or None if the span is invalid."""
    context = span.get_span_context()
    if not context.is_valid:
        return None
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{int(context.trace_flags):02x}"


def well_formed(traceparent: str | None) -> str | None:
    """Normalize an incoming `traceparent`, or return None if it is malformed or all zeros.

    A bad trace header must not fail the request. A header in a newer format is converted to version 00, and
    its extra fields are dropped.
    """
    match = _TRACEPARENT.match(traceparent or "")
    if match is None or match["version"] == "ff" or (match["version"] == "00" and match["more"]):
        return None
    if not match["trace"].strip("0") or not match["parent"].strip("0"):
        return None
    return f"00-{match['trace']}-{match['parent']}-{match['flags']}"


@contextmanager
def carrying(traceparent: str | None) -> Iterator[None]:
    """Make `traceparent` the current trace context for the duration of the `with` block."""
    token = _inherited.set(traceparent)
    try:
        yield
    finally:
        _inherited.reset(token)
