"""The `/metrics` endpoint, in Prometheus format.

Metrics are collected, and the client library imported, only when they are scraped. Other components, such as
the wake service, contribute `Gauge` values through `tessera.serve(beside=…)`.

The endpoint requires an admin key, because it names queues. If `TESSERA_METRICS_PORT` is set, metrics are
also served on that port, on loopback only and without a key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import accumulate
from types import SimpleNamespace
from typing import Any, Final

from msgspec import Struct

from tessera.access import key_expiry
from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.api.operations import OPERATIONS
from tessera.core.errors import MethodNotAllowed, NotFound, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.names import VERSION
from tessera.core.proxies import LOOPBACK_NAMES
from tessera.core.states import STATES
from tessera.maintenance.health import file_figures, time_figures
from tessera.models import ExpiringKey, FileFigures, Health, Nothing, QueueConfig, TimeFigures
from tessera.queue.dashboard_queries import every_queue
from tessera.server.admission import AdmissionQueue
from tessera.server.authentication import ANONYMOUS
from tessera.server.http import responses
from tessera.server.http.request import Request
from tessera.server.http.routes import METRICS
from tessera.server.telemetry.metrics import Gauge, Metrics
from tessera.storage.metrics import EngineMetrics, Histogram
from tessera.storage.port import AsyncEngine

log = get_logger("tessera.service")
GaugeSource = Callable[[], Iterable[Gauge]]


# Counters used by alert rules start at zero, because Prometheus sees no increase in a series that first
# appears with the value 1.
ALERTING: Final = (
    *(
        (name, outcome)
        for name, row in OPERATIONS.items()
        if row.path
        for outcome in ("internal", "unavailable")
    ),
    *(
        (name, "stale_lease")
        for name, row in OPERATIONS.items()
        if "fencing_token" in row.request.__struct_fields__
    ),
)


class Snapshot(Struct, frozen=True):
    """A snapshot of the service's state, taken for one request to `/metrics`.

    Taking a snapshot lets another thread format the metrics while the service keeps running. `limit` is the
    service's current limit on concurrent claims, counted in tasks requested.
    """

    health: Health
    queues: list[QueueConfig]
    times: TimeFigures
    limit: int
    expiring_keys: list[ExpiringKey]


class PrometheusExporter:
    """The collector and renderer of the service's metrics."""

    def __init__(
        self,
        engine: AsyncEngine,
        metrics: Metrics,
        admission: AdmissionQueue,
        streams: Callable[[], int],
        gauge_sources: Iterable[GaugeSource],
    ) -> None:
        self._engine = engine
        self._metrics = metrics
        self._admission = admission
        self._streams = streams
        self._gauge_sources = list(gauge_sources)
        self._health = OPERATIONS["health"].run()
        self._queues = Guarded(every_queue, None)

    async def page(self, caller: Caller, accept: str) -> tuple[str, bytes]:
        """Return the media type and body of a scrape, limited to the queues that the caller may see."""
        health: Health = await self._engine.read(self._health, caller, Nothing())
        queues: list[QueueConfig] = await self._engine.read(self._queues, caller, Nothing())
        times: TimeFigures = await self._engine.read(time_figures)
        keys: list[ExpiringKey] = await self._engine.read(key_expiry.in_use)
        snapshot = Snapshot(health, queues, times, self._admission.limit, keys)
        return await self._engine.compute(partial(self._render, snapshot, accept))

    def _extra_gauges(self) -> Iterator[Gauge]:
        for source in self._gauge_sources:
            try:
                yield from source()
            except Exception:  # still report the store's metrics
                log.exception("could not collect metrics from another component")

    def _render(self, snapshot: Snapshot, accept: str) -> tuple[str, bytes]:
        from prometheus_client import ProcessCollector, exposition

        families = [*ProcessCollector(registry=None).collect(), *self._families(snapshot)]
        registry: Any = SimpleNamespace(collect=lambda: families)
        encode, media_type = exposition.choose_encoder(accept)
        return media_type, encode(registry)

    def _families(self, snapshot: Snapshot) -> list[Any]:
        meter = self._engine.meter
        files = None if meter.path is None else file_figures(meter.path)
        return [
            *_operation_metrics(self._metrics),
            *_admission_metrics(self._admission, snapshot.limit),
            *_engine_metrics(meter),
            _gauge("tessera_streams", "Open event streams.", self._streams()),
            *_store_metrics(snapshot, files),
            *_key_metrics(snapshot.expiring_keys),
            *map(_extra_metric, self._extra_gauges()),
        ]


class LocalMetricsApp:
    """An application that serves only metrics, for a loopback port.

    It needs no API key, so it shows only public data. To prevent DNS rebinding, it responds only to loopback
    host names.
    """

    def __init__(self, exporter: PrometheusExporter) -> None:
        self._exporter = exporter

    async def handle(self, request: Request) -> None:
        """Handle one request."""
        host = (request.headers.single(b"host") or b"").decode("latin-1").partition(":")[0]
        if request.path != METRICS or host not in LOOPBACK_NAMES:
            response = responses.from_error(NotFound(f"this port serves only {METRICS}"))
        elif request.method not in ("GET", "HEAD"):
            response = responses.from_error(MethodNotAllowed(allow="GET, HEAD"))
        else:
            try:
                accept = (request.headers.single(b"accept") or b"").decode("latin-1")
                response = responses.text(*await self._exporter.page(ANONYMOUS, accept))
            except TesseraError as error:
                response = responses.from_error(error)
        response.reply([], request.exchange)


def _operation_metrics(metrics: Metrics) -> Iterator[Any]:
    calls = {**dict.fromkeys(ALERTING, 0), **metrics.outcomes}
    yield _counter("tessera_verbs", "Operations called, by outcome.", ["verb", "outcome"], calls)
    help_text = "Time an operation spent in the engine, including the disk sync."
    latencies = {(verb,): histogram for verb, histogram in list(metrics.latencies.items())}
    yield _histogram("tessera_verb_seconds", help_text, ["verb"], latencies, SECOND_US)
    help_text = "HTTP responses by status; 0 is a disconnect or a stream."
    statuses = {(str(status),): number for status, number in list(metrics.statuses.items())}
    yield _counter("tessera_http_answers", help_text, ["status"], statuses)
    yield _gauge("tessera_build_info", "The running version, as a label. Always 1.", 1, {"version": VERSION})


def _admission_metrics(admission: AdmissionQueue, limit: int) -> Iterator[Any]:
    yield _gauge("tessera_claims_limit", "Current concurrency limit for claims.", limit)
    yield _gauge("tessera_claims_running", "Claims running in the engine.", admission.running)
    yield _gauge("tessera_claims_in_line", "Claims waiting for admission.", admission.queued)
    yield _gauge("tessera_waiting", "Claims and reads that are long polling.", admission.parked)
    rejected = {(reason,): number for reason, number in list(admission.rejected.items())}
    yield _counter(
        "tessera_claims_refused", "Claims rejected by admission control, by reason.", ["why"], rejected
    )


def _engine_metrics(meter: EngineMetrics) -> Iterator[Any]:
    yield _histogram(
        "tessera_commit_verbs", "Operations per commit.", labels=[], series={(): meter.batches}, unit=1
    )
    yield _histogram(
        "tessera_sync_seconds", "Duration of disk syncs.", labels=[], series={(): meter.syncs}, unit=SECOND_US
    )


def _store_metrics(snapshot: Snapshot, files: FileFigures | None) -> Iterator[Any]:
    tasks = _gauges("tessera_tasks", "Tasks by queue and state.", ["queue", "state"])
    oldest = _gauges("tessera_oldest_ready_seconds", "Wait of the oldest claimable task.", ["queue"])
    expired = _gauges("tessera_expired_leases", "Expired leases not yet processed.", ["queue"])
    overdue = _gauges("tessera_overdue_tasks", "Delayed or parked tasks that are overdue.", ["queue"])
    late = _gauges("tessera_late_seconds", "Age of the oldest overdue lease or task.", ["queue"])
    for queue, health in snapshot.health.queues.items():
        for state in STATES:
            tasks.add_metric([queue, state], getattr(health, state))
        oldest.add_metric([queue], health.oldest_ready_age_seconds or 0.0)
        lateness = snapshot.times.late.get(queue)
        expired.add_metric([queue], 0 if lateness is None else lateness.expired_leases)
        overdue.add_metric([queue], 0 if lateness is None else lateness.overdue_tasks)
        late.add_metric([queue], 0.0 if lateness is None else lateness.late_seconds)
    paused = _gauges("tessera_queue_paused", "1 if the queue is paused, otherwise 0.", ["queue"])
    for config in snapshot.queues:
        paused.add_metric([config.name], float(config.paused is True))
    yield from (tasks, oldest, expired, overdue, late, paused)
    behind = snapshot.times.clock_behind_seconds
    yield _gauge("tessera_clock_behind_seconds", "How far the system clock lags the store's clock.", behind)
    reaped = snapshot.times.reaped_seconds_ago
    if reaped is not None:
        yield _gauge("tessera_reaped_ago_seconds", "Time since overdue work was last processed.", reaped)
    if files is not None:
        yield _gauge("tessera_wal_bytes", "Size of the write-ahead log.", files.wal_bytes)
        free = files.disk_free_bytes
        if free is not None:
            yield _gauge("tessera_disk_free_bytes", "Free space on the store's disk.", free)


def _key_metrics(keys: list[ExpiringKey]) -> Iterator[Any]:
    """Yield metrics without the keys' names, because the loopback port needs no key."""
    yield _gauge("tessera_keys_expiring", "API keys in use that expire soon or have just expired.", len(keys))
    if keys:
        help_text = "Time until the first of the expiring API keys expires."
        yield _gauge("tessera_key_expiry_seconds", help_text, keys[0].seconds_left)


def _extra_metric(gauge: Gauge) -> Any:
    labels = sorted({label for label_values, _ in gauge.values for label in label_values})
    family = _gauges(gauge.name, gauge.help_text, labels)
    for label_values, value in gauge.values:
        family.add_metric([label_values[label] for label in labels], value)
    return family


def _gauges(name: str, help_text: str, labels: list[str]) -> Any:
    from prometheus_client.core import GaugeMetricFamily

    return GaugeMetricFamily(name, help_text, labels=labels)


def _gauge(name: str, help_text: str, value: float, labels: dict[str, str] | None = None) -> Any:
    family = _gauges(name, help_text, list(labels or ()))
    family.add_metric(list((labels or {}).values()), value)
    return family


def _counter(name: str, help_text: str, labels: list[str], series: Mapping[Any, int]) -> Any:
    """Build a Prometheus counter. `series` holds the counts, keyed by a tuple of label values."""
    from prometheus_client.core import CounterMetricFamily

    family = CounterMetricFamily(name, help_text, labels=labels)
    for values, number in series.items():
        family.add_metric(values, number)
    return family


def _histogram(
    name: str, help_text: str, labels: list[str], series: Mapping[Any, Histogram], unit: float
) -> Any:
    """Build a Prometheus histogram, whose buckets are cumulative.

    `series` holds Tessera's own histograms, keyed by a tuple of label values. Their bounds and sums are
    divided by `unit`.
    """
    from prometheus_client.core import HistogramMetricFamily

    family = HistogramMetricFamily(name, help_text, labels=labels)
    for values, histogram in series.items():
        counts = list(histogram.counts)
        total = histogram.total
        bounds = [*(repr(bound / unit) for bound in histogram.bounds), "+Inf"]
        family.add_metric(values, list(zip(bounds, accumulate(counts), strict=True)), total / unit)
    return family
