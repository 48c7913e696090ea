"""Trace context propagation from enqueue to submit, and OpenTelemetry spans."""

from __future__ import annotations

import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

import tessera
from tessera.core.system.install_hints import HOW_TO_GET_OTEL
from tests.server.running import ResponseReader, RunningService, serving

pytestmark = pytest.mark.costly


TRACE = "0af7651916cd43dd8448eb211c80319c"
OTHER = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = f"00-{TRACE}-b7ad6b7169203331-01"
SECOND = f"00-{OTHER}-00f067aa0ba902b7-01"


class Collector:
    """A fake OTLP collector."""

    def __init__(self) -> None:
        spans: list[Any] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
                    spans.extend(span for scope in resource.scope_spans for span in scope.spans)
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.spans = spans
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    @property
    def env(self) -> dict[str, str]:
        """Return the environment that points a service or worker at this collector."""
        url = f"http://127.0.0.1:{self.server.server_address[1]}"
        return {"TESSERA_TRACES": "on", "OTEL_EXPORTER_OTLP_ENDPOINT": url}

    def named(self, name: str) -> list[Any]:
        """Return the spans with a name, ordered by start time."""
        return sorted(
            (span for span in self.spans if span.name == name), key=lambda item: item.start_time_unix_nano
        )


@pytest.fixture
def collector() -> Iterator[Collector]:
    """Run a collector for one test."""
    made = Collector()
    yield made
    made.server.shutdown()
    made.server.server_close()


def attributes_of(span: Any) -> dict[str, Any]:
    """Return a span's attributes."""
    return {
        attribute.key: attribute.value.int_value
        if attribute.value.HasField("int_value")
        else attribute.value.string_value
        for attribute in span.attributes
    }


def trace_id_of(span: Any) -> str:
    """Return a span's trace id."""
    return str(span.trace_id.hex())


@contextmanager
def traced(directory: Path, collector: Collector) -> Iterator[RunningService]:
    """Run a service that has exported all its spans by the time it stops."""
    with serving(directory, **collector.env) as service:
        yield service
        assert service.stop() == 0


def enqueue(service: RunningService, trace: str | None = None, **fields: Any) -> str:
    """Enqueue a task, optionally with a `traceparent` header."""
    headers = {} if trace is None else {"traceparent": trace}
    reply = service.post("/v1/tasks", {"queue": "q", "kind": "k", "brief": {}, **fields}, headers=headers)
    assert reply.status == 201
    return str(reply.json["task_id"])


def test_a_task_keeps_its_trace(service: RunningService) -> None:
    """A task's trace comes from its field, or else a valid header. Every lease and heartbeat returns it."""
    service.queue("q", backoff_base_seconds=0)
    for trace, fields in ((PARENT, {}), (SECOND, {"traceparent": PARENT}), ("nonsense", {}), (None, {})):
        task_id = enqueue(service, trace, **fields)
        lease = service.claim("q").json
        wanted = PARENT if fields or trace == PARENT else None
        assert (lease["task_id"], lease["traceparent"]) == (task_id, wanted)
        body = {"task_id": task_id, "fencing_token": 1}
        assert service.post("/v1/tasks/heartbeat", body).json["traceparent"] == wanted
        service.post("/v1/tasks/release", body)
        assert service.claim("q").json["traceparent"] == wanted
        service.post("/v1/tasks/cancel", {"task_id": task_id, "reason": "done with"})


def test_children_and_requeued_tasks_inherit_the_trace(tmp_path: Path) -> None:
    """Tasks created by a split or requeue inherit the trace."""
    with tessera.open(str(tmp_path / "s.db")) as store:
        store.define_queue("q", max_attempts=1)
        store.enqueue(queue="q", kind="k", brief={}, traceparent=PARENT)
        parent = store.claim("q", "w")
        assert parent is not None
        store.split(parent.task_id, parent.fencing_token, [{"brief": {}}])
        child = store.claim("q", "w")
        assert child is not None
        assert child.traceparent == PARENT
        store.submit(child.task_id, child.fencing_token, None, "a", ok=False, error="no")
        store.requeue(child.task_id)
        again = store.claim("q", "w")
        assert again is not None
        while again.task_id == parent.task_id:
            again = store.claim("q", "w")
            assert again is not None
        assert again.traceparent == PARENT


def test_mcp_calls_propagate_the_trace(service: RunningService) -> None:
    """A task enqueued over MCP takes its trace from `_meta`, and a claim returns it."""
    service.queue("tools")
    with serving(service.store.parent, TESSERA_MCP_TOOLS="all") as own_service:
        task = {"queue": "tools", "kind": "k", "brief": {}}
        params = {"name": "enqueue", "arguments": task, "_meta": {"traceparent": PARENT}}
        assert not _tool(own_service, params)["isError"]
        lease = _tool(own_service, {"name": "claim", "arguments": {"queue": "tools", "worker": "w"}})
    assert lease["structuredContent"]["lease"]["traceparent"] == PARENT


def _tool(service: RunningService, params: dict[str, Any]) -> Any:
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    headers = {"accept": "application/json, text/event-stream", "mcp-protocol-version": "2025-11-25"}
    return service.post("/mcp", call, headers=headers).json["result"]


def test_one_trace_spans_enqueue_to_submit(tmp_path: Path, collector: Collector) -> None:
    """Every operation is a span with an outcome and no request content.

    The enqueue is a child of the request's trace. Claims, heartbeats and submits link to the task's trace.
    """
    with traced(tmp_path, collector) as service:
        service.queue("q")
        task_id = enqueue(service, PARENT, brief={"secret": "brief-text"})
        lease = service.claim("q").json
        assert lease["traceparent"].split("-")[1] == TRACE
        body = {"task_id": task_id, "fencing_token": 1, "output": "output-text"}
        service.post("/v1/tasks/submit", body, headers={"idempotency-key": "k"})
        service.claim("q")
        service.claim("none")
        for path in ("/healthz", "/metrics", "/openapi.json", "/docs"):
            assert service.get(path).status == 200
    assert not any(span.name.startswith("GET") for span in collector.spans)
    (made,) = collector.named("tessera.enqueue")
    claimed, empty, unknown = collector.named("tessera.claim")
    (submitted,) = collector.named("tessera.submit")

    assert trace_id_of(made) == TRACE
    assert made.parent_span_id.hex() == "b7ad6b7169203331"
    assert lease["traceparent"] == f"00-{TRACE}-{made.span_id.hex()}-01"
    for span in (claimed, submitted):
        assert trace_id_of(span) != TRACE
        assert [link.trace_id.hex() for link in span.links] == [TRACE]
        assert attributes_of(span)["tessera.task_id"] == task_id
    assert [attributes_of(span)["tessera.outcome"] for span in (claimed, empty, unknown)] == [
        "ok",
        "empty",
        "not_found",
    ]
    assert {attributes_of(span)["tessera.verb"] for span in (claimed, empty, unknown)} == {"claim"}
    assert attributes_of(claimed)["http.response.status_code"] == 200
    exported = b"".join(span.SerializeToString() for span in collector.spans)
    assert not any(word in exported for word in (b"brief-text", b"output-text", service.admin.encode()))


def test_spans_have_standard_http_attributes(tmp_path: Path, collector: Collector) -> None:
    """The route is a template. Requests that share a connection do not share a trace."""
    with traced(tmp_path, collector) as service:
        lines = ("GET /v1/tasks/t1", "GET /board", "PURGE /private-path")
        rest = f" HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {service.admin}\r\n\r\n"
        with service.raw("".join(line + rest for line in lines).encode()) as connection:
            ResponseReader(connection).statuses(len(lines))
    names = ("http.request.method", "http.route", "http.response.status_code")
    assert {span.name: [attributes_of(span).get(name) for name in names] for span in collector.spans} == {
        "tessera.task": ["GET", "/v1/tasks/{task_id}", 404],
        "GET /board": ["GET", "/board", 200],
        "HTTP": ["_OTHER", None, 404],
    }
    assert not any(span.parent_span_id for span in collector.spans)


@pytest.mark.parametrize(
    ("general", "for_traces", "warning"),
    [
        ("grpc", "", ["OTEL_EXPORTER_OTLP_PROTOCOL=grpc"]),
        ("http/protobuf", "http/json", ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/json"]),
        ("grpc", "http/protobuf", []),
    ],
)
def test_an_unsupported_protocol_is_reported(
    tmp_path: Path, collector: Collector, general: str, for_traces: str, warning: list[str]
) -> None:
    """The service warns, and still exports over HTTP."""
    env = {"OTEL_EXPORTER_OTLP_PROTOCOL": general, "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL": for_traces}
    with serving(tmp_path, **collector.env, **env) as service:
        service.queue("q")
        assert service.stop() == 0
    assert re.findall(r"(OTEL\S+) is not supported", service.log.read_text()) == warning
    assert collector.spans


def test_an_unresponsive_collector_does_not_block_shutdown(tmp_path: Path) -> None:
    """An unresponsive collector does not block shutdown."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with serving(
            tmp_path, TESSERA_TRACES="on", OTEL_EXPORTER_OTLP_ENDPOINT=url, OTEL_EXPORTER_OTLP_TIMEOUT="3600"
        ) as service:
            service.queue("q")
            assert service.stop() == 0


def test_a_tool_call_is_a_span(tmp_path: Path, collector: Collector) -> None:
    """A tool call is a span named after its operation, and a child of the trace in `_meta`."""
    with traced(tmp_path, collector) as service:
        service.queue("q")
        _tool(service, {"name": "queues", "arguments": {}, "_meta": {"traceparent": PARENT}})
    (span,) = collector.named("tessera.queues")
    assert trace_id_of(span) == TRACE
    assert attributes_of(span)["tessera.outcome"] == "ok"


WORKER = """
import sys, tessera
{setup}
worker = tessera.Worker("q", sys.argv[1])
@worker.handles()
def work(lease, context):
    context.store.enqueue(queue="later", kind="k", brief={{}})
    return {{}}
worker.run_once()
{end}
"""
SETUP = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
trace.set_tracer_provider(provider)
"""


@pytest.mark.usefixtures("new_interpreters")
@pytest.mark.parametrize("with_otel", [False, True])
def test_a_worker_propagates_the_trace(tmp_path: Path, collector: Collector, with_otel: bool) -> None:
    """A worker's submit and enqueues join the task's trace, with or without OpenTelemetry.

    With it, the handler gets a span. Without it, OpenTelemetry is not imported.
    """
    end = "provider.shutdown()" if with_otel else "assert not any('opentelemetry' in m for m in sys.modules)"
    program = WORKER.format(setup=SETUP if with_otel else "", end=end)
    with traced(tmp_path, collector) as service:
        service.queue("q")
        service.queue("later")
        task_id = enqueue(service, PARENT)
        env = {**collector.env, "TESSERA_KEY": service.admin, "PATH": "/usr/bin:/bin"}
        url = f"http://127.0.0.1:{service.port}"
        subprocess.run([sys.executable, "-W", "error", "-c", program, url], env=env, check=True, timeout=60)
        later = service.claim("later").json
    (submitted,) = collector.named("tessera.submit")

    assert trace_id_of(submitted) == TRACE
    assert later["traceparent"].split("-")[1] == TRACE
    worked = collector.named("tessera.work")
    assert [trace_id_of(span) for span in worked] == [TRACE] * with_otel
    if with_otel:
        assert submitted.parent_span_id == worked[0].span_id
        assert attributes_of(worked[0])["tessera.task_id"] == task_id
        assert attributes_of(worked[0])["tessera.outcome"] == "done"
        assert attributes_of(worked[0])["messaging.destination.name"] == "q"
        assert attributes_of(worked[0])["messaging.message.id"] == task_id


MOUNTED = """
import asyncio, sys, httpx, tessera
from opentelemetry import trace
from starlette.applications import Starlette

service = tessera.asgi_app(sys.argv[1])
api = Starlette()
api.mount("/queue", service)

async def main():
    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://localhost") as client:
        for path in ("/queue/healthz", "/queue/board"):
            async with service.lifespan():
                with trace.get_tracer("host").start_as_current_span("host"):
                    await client.get(path, headers={"traceparent": sys.argv[2]})

asyncio.run(main())
"""


def test_a_mounted_service_continues_its_hosts_span(tmp_path: Path, collector: Collector) -> None:
    """The host's span takes precedence over the header, and stays unchanged. Export survives a restart."""
    command = [sys.executable, "-c", MOUNTED, tmp_path / "store.db", PARENT]
    subprocess.run(command, env=collector.env, check=True)
    probe, host = collector.named("host")
    (span,) = collector.named("GET /queue/board")
    assert span.parent_span_id == host.span_id
    assert span.kind == span.SPAN_KIND_INTERNAL
    assert attributes_of(probe) == attributes_of(host) == {}


@pytest.mark.usefixtures("new_interpreters")
def test_opentelemetry_is_imported_only_if_tracing_is_on(tmp_path: Path) -> None:
    """OpenTelemetry is not imported unless tracing is on. Tracing without the extra fails with advice."""
    command = [sys.executable, "-X", "importtime", "-m", "tessera.cli.main", "serve"]
    with serving(tmp_path, program=command) as service:
        service.queue("q")
        service.claim("q")
        loaded = service.log.read_text()
    assert "tessera.server.telemetry.tracing" in loaded
    assert "opentelemetry" not in loaded
    program = (
        "import sys; sys.modules['opentelemetry'] = None\\n"
        "from tessera.cli.main import main; sys.argv[1:] = ['serve', '--port', '0']; main()"
    ).replace("\\n", "\n")
    env = {"TESSERA_TRACES": "on", "TESSERA_STORE": str(tmp_path / "other.db"), "PATH": "/usr/bin:/bin"}
    ran = subprocess.run(
        [sys.executable, "-c", program], env=env, capture_output=True, text=True, timeout=60, check=False
    )
    assert (ran.returncode, HOW_TO_GET_OTEL in ran.stderr) == (1, True)
    assert not (tmp_path / "other.db").exists()
