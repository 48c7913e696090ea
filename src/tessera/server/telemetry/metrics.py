"""In-process counters for the service.

Recording costs a few hundred nanoseconds per operation. Formatting is deferred until metrics are scraped (see
`prometheus.py`).

A *verb* is the name of an operation, such as `claim`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final

from msgspec import Struct

from tessera.core.limits import SECOND_US
from tessera.queue.models import Empty
from tessera.storage.metrics import Histogram

# Outcomes other than error codes.
OK = "ok"
EMPTY = "empty"
GONE = "gone"  # the client disconnected
VERB_BOUNDS_US: Final = tuple(
    int(seconds * SECOND_US)
    for seconds in (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
)


class Gauge(Struct, frozen=True):
    """A labelled gauge that another component contributes to `/metrics`."""

    name: str  # a Prometheus metric name, ending in its unit
    help_text: str
    values: list[tuple[dict[str, str], float]]


def outcome_of(result: Any) -> str:
    """Return the metrics label for a result: "empty" if a claim found no task, otherwise "ok"."""
    return EMPTY if isinstance(result, Empty) else OK


class Metrics:
    """The counters and latency histograms of a service."""

    def __init__(self) -> None:
        self.outcomes: dict[tuple[str, str], int] = defaultdict(int)  # calls by operation and outcome
        self.latencies: dict[str, Histogram] = {}  # microseconds in the engine, by operation
        # responses by status; 0 if no complete response was sent
        self.statuses: dict[int, int] = defaultdict(int)

    def record_latency(self, verb: str, us: int) -> None:
        """Record the microseconds that an operation spent in the storage engine, including the disk sync."""
        histogram = self.latencies.get(verb)
        if histogram is None:
            histogram = self.latencies[verb] = Histogram(VERB_BOUNDS_US)
        histogram.add(us)

    def record_outcome(self, verb: str, outcome: str) -> None:
        """Count the outcome of an operation called over any interface."""
        self.outcomes[verb, outcome] += 1

    def record_status(self, status: int) -> None:
        """Count an HTTP response."""
        self.statuses[status] += 1
