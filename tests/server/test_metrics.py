"""Prometheus metrics: access control, values, and agreement with `tessera doctor`."""

from __future__ import annotations

import dataclasses
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest
from msgspec import Struct
from prometheus_client.parser import text_string_to_metric_families

import tessera
from tessera import testing
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.maintenance.models import Diagnosis, FileFigures, LateQueue, TimeFigures
from tests.claims.workspace_helpers import set_up_workspace
from tests.server.running import RunningService, read_reply, serving

Samples = dict[tuple[str, frozenset[tuple[str, str]]], float]


def parse_samples(text: str) -> Samples:
    """Parse a scrape into samples, by name and labels."""
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def scrape(service: RunningService) -> Samples:
    """Scrape the metrics with the admin key."""
    reply = service.get("/metrics")
    assert reply.status == 200
    assert reply.headers["content-type"].startswith("text/plain")
    return parse_samples(reply.body.decode())


def at(found: Samples, name: str, **labels: str) -> float:
    """Return one sample's value."""
    return found[name, frozenset(labels.items())]


@contextmanager
def metrics_service(directory: Path, **env: str) -> Iterator[tuple[RunningService, str]]:
    """Run a service with a metrics port, and yield it with the metrics URL."""
    with serving(directory, TESSERA_METRICS_PORT="0", **env) as service:
        service.get("/healthz")
        found = re.search(r"metrics at (http://127\.0\.0\.1:\d+/metrics)", service.log.read_text())
        assert found is not None
        yield service, found[1]


def test_metrics_require_an_admin_key(service: RunningService) -> None:
    """Only an admin key in the `Authorization` header can read metrics, with GET or HEAD."""
    assert service.get("/metrics", key=None).code == "unauthorized"
    assert service.get("/metrics", key=service.key(scopes=["store"])).code == "scope_denied"
    assert service.get(f"/metrics?key={service.admin}", key=None).code == "unauthorized"
    assert service.post("/metrics", {}).code == "method_not_allowed"
    head = service.call("HEAD", "/metrics")
    assert (head.status, head.body) == (200, b"")
    assert b"tessera_build_info" in service.get("/metrics").body


def test_metrics_require_the_edge_secret(tmp_path: Path) -> None:
    """Unlike health, metrics require the edge secret if there is one."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="edge-secret") as own_service:
        assert own_service.get("/healthz").status == 200
        assert own_service.get("/metrics").code == "forbidden"
        assert own_service.get("/metrics", headers={"x-edge-auth": "edge-secret"}).status == 200


@pytest.mark.costly
def test_the_loopback_metrics_port_needs_no_key(tmp_path: Path) -> None:
    """TESSERA_METRICS_PORT serves only metrics, only on loopback, and rejects other host names."""
    with metrics_service(tmp_path) as (service, url):
        service.queue("q")
        assert at(parse_samples(httpx.get(url).text), "tessera_tasks", queue="q", state="ready") == 0
        assert httpx.get(url.replace("/metrics", "/v1/queues")).status_code == 404
        assert httpx.get(url, headers={"host": "rebound.example"}).status_code == 404
        assert httpx.post(url).status_code == 405
        with socket.create_connection((url.split("/")[2].partition(":")[0], httpx.URL(url).port)) as sock:
            sock.sendall(b"nothing\r\n\r\n")
            assert read_reply(sock).code == "invalid_request"
        assert service.stop(signal.SIGTERM) == 0


@pytest.mark.costly
def test_workspace_metrics_require_an_admin_key(tmp_path: Path) -> None:
    """The keyless port hides workspace queues. An admin key shows them."""
    with metrics_service(tmp_path) as (service, url):
        service.queue("plain")
        with tessera.open(str(service.store)) as store:
            set_up_workspace(store, "ws_a", "drafts")
        public_metrics = httpx.get(url).text
        assert 'queue="plain"' in public_metrics
        assert "drafts" not in public_metrics
        assert at(scrape(service), "tessera_tasks", queue="drafts", state="ready") == 0


def test_metrics_match_the_work_done(own_service: RunningService) -> None:
    """Counters and gauges match the work that was done."""
    own_service.queue("q")
    own_service.queue("empty")
    tasks = [own_service.enqueue("q") for _ in range(3)]
    own_service.claim("q")
    own_service.post(
        "/v1/tasks/submit", {"task_id": tasks[0], "fencing_token": 1}, headers={"idempotency-key": "a"}
    )
    own_service.post("/v1/tasks/heartbeat", {"task_id": tasks[1], "fencing_token": 1})
    own_service.claim("empty")
    own_service.claim("none")
    own_service.post("/v1/tasks/claim", {"queue": 5})
    found = scrape(own_service)

    def outcomes(verb: str) -> dict[str, float]:
        return {
            dict(labels)["outcome"]: value
            for (name, labels), value in found.items()
            if name == "tessera_verbs_total" and ("verb", verb) in labels and value
        }

    assert outcomes("enqueue") == {"ok": 3}
    assert outcomes("claim") == {"ok": 1, "empty": 1, "not_found": 1, "invalid_request": 1}
    assert outcomes("submit") == {"ok": 1}
    assert outcomes("heartbeat") == {"stale_lease": 1}
    assert at(found, "tessera_verb_seconds_count", verb="claim") == 3  # one claim never reached the engine
    assert at(found, "tessera_verb_seconds_bucket", verb="claim", le="+Inf") == 3
    assert 0 < at(found, "tessera_verb_seconds_sum", verb="claim") < 5
    states = {state: at(found, "tessera_tasks", queue="q", state=state) for state in ("ready", "done")}
    assert states == {"ready": 2, "done": 1}
    assert 0 < at(found, "tessera_oldest_ready_seconds", queue="q") < 60
    assert at(found, "tessera_http_answers_total", status="400") == 1
    assert at(found, "tessera_commit_verbs_sum") >= 8
    assert at(found, "tessera_sync_seconds_count") >= 5
    assert at(found, "tessera_claims_limit") == 24
    assert at(found, "tessera_claims_running") == at(found, "tessera_waiting") == 0
    assert at(found, "tessera_build_info", version=tessera.__version__) == 1
    assert at(found, "process_resident_memory_bytes") > 1 << 20


def test_tool_calls_count_as_operations(service: RunningService) -> None:
    """An operation called over MCP is counted like one called over HTTP."""
    before = scrape(service)
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "queues", "arguments": {}}}
    headers = {"accept": "application/json, text/event-stream", "mcp-protocol-version": "2025-11-25"}
    assert service.post("/mcp", call, headers=headers).status == 200
    labels = {"verb": "queues", "outcome": "ok"}
    key = ("tessera_verbs_total", frozenset(labels.items()))
    assert scrape(service)[key] == before.get(key, 0) + 1


# The metric name for each value in a diagnosis.
SHARED: dict[type[Struct], dict[str, str]] = {
    FileFigures: {"wal_bytes": "tessera_wal_bytes", "disk_free_bytes": "tessera_disk_free_bytes"},
    TimeFigures: {
        "clock_behind_seconds": "tessera_clock_behind_seconds",
        "reaped_seconds_ago": "tessera_reaped_ago_seconds",
        "late": "",  # one LateQueue per queue
    },
    LateQueue: {
        "expired_leases": "tessera_expired_leases",
        "overdue_tasks": "tessera_overdue_tasks",
        "late_seconds": "tessera_late_seconds",
    },
}


def expected_samples(doctor: Diagnosis) -> Samples:
    """Convert a diagnosis to the samples that a scrape should contain."""
    assert doctor.times is not None
    sources = [(source, {}) for source in (doctor.files, doctor.times) if source is not None]
    sources += [(item, {"queue": queue}) for queue, item in doctor.times.late.items()]
    return {
        (name, frozenset(labels.items())): getattr(source, field)
        for source, labels in sources
        for field, name in SHARED[type(source)].items()
        if name
    }


def test_doctor_matches_the_metrics(tmp_path: Path) -> None:
    """Every value that `tessera doctor` reports matches the metrics.

    Time-dependent values lie between two diagnoses. Queues that the doctor omits have nothing overdue.
    """
    assert all(set(names) == set(kind.__struct_fields__) for kind, names in SHARED.items())
    real = real_runtime()
    past = dataclasses.replace(real, now_us=lambda: real.now_us() - 100 * SECOND_US)
    with tessera.open(str(tmp_path / "store.db"), runtime=past) as store:
        store.define_queue("late", heartbeat_seconds=10, miss_limit=1)
        store.define_queue("well")
        for delay in (0, 0, 50):
            store.enqueue(queue="late", kind="k", brief={}, delay_seconds=delay)
        assert store.claim("late", "w")
        assert store.claim("late", "w")
        store.reap()
    with serving(tmp_path, TESSERA_REAP_SECONDS="60") as own_service:
        own_service.queue("busy")  # so that the WAL is not empty
        before = expected_samples(tessera.doctor(str(own_service.store)))
        found = scrape(own_service)
        after = expected_samples(tessera.doctor(str(own_service.store)))

    assert at(before, "tessera_expired_leases", queue="late") == 2
    assert at(before, "tessera_overdue_tasks", queue="late") == 1
    assert at(before, "tessera_wal_bytes") > 0
    assert len(before) == 7
    for (name, labels), was in before.items():
        least, most = sorted((was, after[name, labels]))
        tolerance = 1 << 30 if name == "tessera_disk_free_bytes" else 0  # other processes use the disk
        assert least - tolerance <= found[name, labels] <= most + tolerance, name
    for name in SHARED[LateQueue].values():
        assert at(found, name, queue="well") == 0


def test_a_postgresql_store_reports_metrics(dsn: str) -> None:
    """PostgreSQL reports every metric except those about files."""
    with tessera.open(dsn) as store, testing.serving(dsn) as service:
        store.define_queue("q")
        headers = {"authorization": f"Bearer {store.issue_key(scopes=['admin']).key}"}
        task = {"queue": "q", "kind": "k", "brief": {}}
        assert httpx.post(f"{service.url}/v1/tasks", json=task, headers=headers).status_code == 201
        found = parse_samples(httpx.get(f"{service.url}/metrics", headers=headers).text)

    assert at(found, "tessera_tasks", queue="q", state="ready") == 1
    assert at(found, "tessera_verbs_total", verb="enqueue", outcome="ok") == 1
    assert at(found, "tessera_commit_verbs_sum") >= 1
    assert at(found, "tessera_sync_seconds_count") >= 1
    assert at(found, "tessera_sync_seconds_sum") > 0
    assert at(found, "tessera_expired_leases", queue="q") == 0
    assert ("tessera_wal_bytes", frozenset()) not in found


def test_counters_used_by_alerts_start_at_zero(tmp_path: Path) -> None:
    """Counters used by alerts start at 0, so their first increase is seen. Every queue reports if it is
    paused.
    """
    with serving(tmp_path) as own_service:
        own_service.queue("paused", paused=True)
        own_service.queue("open")
        found = scrape(own_service)
    for why in ("quota", "full", "late"):
        assert at(found, "tessera_claims_refused_total", why=why) == 0
    for operation, outcome in (
        ("heartbeat", "stale_lease"),
        ("submit", "stale_lease"),
        ("enqueue", "internal"),
    ):
        assert at(found, "tessera_verbs_total", verb=operation, outcome=outcome) == 0
    assert at(found, "tessera_queue_paused", queue="paused") == 1
    assert at(found, "tessera_queue_paused", queue="open") == 0


@pytest.fixture
def wakes(tmp_path: Path) -> Iterator[dict[str, str]]:
    """Run a wake service, and yield the environment that points to it."""
    env = {"TESSERA_WAKE_HOME": str(tmp_path / "wake"), "TESSERA_WAKE_STATE": str(tmp_path / "state")}
    command = [sys.executable, "-m", "tessera.cli.main", "wake", "serve"]
    process = subprocess.Popen(command, env={**os.environ, **env}, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    process.stdout.readline()
    yield env
    process.terminate()
    process.communicate()


def test_wake_metrics_need_a_wake_service(tmp_path: Path, wakes: dict[str, str]) -> None:
    """Wake metrics appear only if a wake service has run."""
    with serving(tmp_path, **wakes) as own_service:
        found = scrape(own_service)
    assert at(found, "tessera_wake_up") == 1
    assert at(found, "tessera_wake_endpoints", state="live") == 0
    with serving(tmp_path, TESSERA_WAKE_HOME=str(tmp_path / "none")) as own_service:
        assert not any(name.startswith("tessera_wake") for name, _ in scrape(own_service))


def test_dashboards_and_alerts_use_only_exported_metrics(tmp_path: Path, wakes: dict[str, str]) -> None:
    """The service exports every metric used under deploy/."""
    with serving(tmp_path, **wakes) as own_service:
        own_service.queue("q")
        own_service.claim("q")
        own_service.post("/v1/admin/reap", {})
        text = own_service.get("/metrics").body.decode()
    given = {name for name, _ in parse_samples(text)} | set(re.findall(r"^# TYPE (\w+)", text, re.MULTILINE))
    deploy = Path(__file__).parents[2] / "deploy"
    files = [deploy / "grafana" / "tessera.json", deploy / "prometheus" / "alerts.yml"]
    used = {name for file in files for name in re.findall(r"\b(?:tessera|process)_\w+", file.read_text())}

    assert len(used) > 15
    assert used - given == set()
