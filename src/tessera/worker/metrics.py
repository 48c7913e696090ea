"""Prometheus metrics and a liveness probe for the workers of this process.

They are served by a thread, so that they respond while a worker's event loop is blocked. The metrics are in
the default registry of `prometheus_client`, beside the application's own.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import cache
from http.server import ThreadingHTTPServer
from typing import Final

from prometheus_client import REGISTRY, CollectorRegistry, Gauge, Histogram, MetricsHandler

from tessera.core.proxies import LOOPBACK_NAMES
from tessera.worker import claim_loop, reports

STUCK: Final = "tessera_worker_stuck"
_ATTEMPTS: Final = Histogram(
    "tessera_worker_attempt_seconds",
    "Duration of attempts, by outcome.",
    ["queue", "kind", "outcome"],
    buckets=(0.01, 0.1, 1, 5, 15, 60, 300, 3_600),
)


def problem() -> str | None:
    """Return why a worker of this process is stuck, or None. An outage of the store does not count."""
    return next(filter(None, (run.problem() for run in claim_loop.active_runs.copy())), None)


@cache
def collect() -> None:
    """Start collecting metrics, unless that has already happened."""
    Gauge(STUCK, "1 if the worker is stuck, otherwise 0.").set_function(lambda: problem() is not None)
    Gauge("tessera_worker_running", "Tasks that are running.").set_function(
        lambda: sum(run.running for run in claim_loop.active_runs.copy())
    )
    claim_loop.observers.append(
        lambda report: _ATTEMPTS.labels(report.lease.queue, report.lease.kind, report.word).observe(
            report.seconds
        )
    )


@cache
def serve(port: int, source: CollectorRegistry = REGISTRY, probe: Callable[[], str | None] = problem) -> None:
    """Serve `/metrics` and `/healthz` on a loopback port, until the process exits."""

    class Handler(MetricsHandler):
        registry = source
        timeout = 10
        error_content_type = "text/plain"
        error_message_format = "%(explain)s\n"

        def do_GET(self) -> None:  # noqa: N802 - named by `http.server`
            is_local = self.headers.get("Host", "").partition(":")[0] in LOOPBACK_NAMES  # no DNS rebinding
            if not is_local or self.path not in ("/metrics", "/healthz"):
                self.send_error(404, explain="this port serves only /metrics and /healthz")
            elif self.path == "/metrics":
                super().do_GET()
            else:
                why = probe()
                self.send_error(503 if why else 200, explain=why or "ok")

    try:
        server = ThreadingHTTPServer((LOOPBACK_NAMES[0], port), Handler)
    except OSError as error:  # not fatal: the variable may be meant for a service on this machine
        reports.log.warning(
            "no metrics or probe on port %d (%s); change TESSERA_METRICS_PORT", port, error.strerror
        )
    else:
        threading.Thread(target=server.serve_forever, name="tessera-metrics", daemon=True).start()
        reports.announce(f"serving /metrics and /healthz on http://{LOOPBACK_NAMES[0]}:{server.server_port}")
