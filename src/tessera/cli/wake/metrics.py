"""Prometheus metrics for the wake service, which delivers prompts to idle agents.

`tessera serve` includes them at `/metrics`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from tessera.server.telemetry.metrics import Gauge
from tessera.wake import Client, WakeError
from tessera.wake.paths import socket_path

TIMEOUT_SECONDS = 0.5  # a hung wake service delays each scrape by this long


def wake_gauges() -> Iterator[Gauge]:
    """Yield the metrics of the wake service, which delivers prompts to idle agents.

    If the service's socket does not exist, yield nothing. If the service does not respond, yield only its
    availability gauge, with the value 0.
    """
    path = socket_path()
    if not path.exists():
        return
    stats: dict[str, Any] = {}
    with suppress(WakeError):
        stats = Client(path, seconds=TIMEOUT_SECONDS).call("stats")
    yield Gauge("tessera_wake_up", "1 if the wake service responds, otherwise 0.", [({}, float(bool(stats)))])
    if stats:
        yield _labelled_gauge("tessera_wake_messages", "Wakes by state.", "state", stats["by_state"])
        yield _labelled_gauge("tessera_wake_endpoints", "Endpoints by state.", "state", stats["endpoints"])
        yield _labelled_gauge(
            "tessera_wake_deferred", "Deferred wakes by reason.", "reason", stats["deferred"]
        )
        help_text = "Delivery attempts in the last hour, by outcome."
        yield _labelled_gauge("tessera_wake_attempts_last_hour", help_text, "outcome", stats["attempts_1h"])
        oldest = (stats["oldest_pending_ms"] or 0) / 1_000
        help_text = "Age of the oldest wake that has not been delivered."
        yield Gauge("tessera_wake_oldest_pending_seconds", help_text, [({}, oldest)])


def _labelled_gauge(name: str, help_text: str, label: str, counted: dict[str, int]) -> Gauge:
    return Gauge(name, help_text, [({label: value}, number) for value, number in sorted(counted.items())])
