"""The fast path is really used, and responds exactly as the regular path does."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import socket
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Any

import psutil
import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.core.settings import Settings
from tessera.service.callers.edge_secret import Edge
from tessera.service.callers.key_cache import KeyCache
from tessera.service.claims.notifier import Notifier
from tessera.service.claims.waiting import LongPolling
from tessera.service.fast_path import FAST_PATH_BODY_BYTES_MAX, FastPath
from tessera.service.http.cors import Cors
from tessera.service.http.routes import Routes
from tessera.service.telemetry.metrics import Metrics
from tessera.service.telemetry.request_log import RequestLog
from tessera.service.telemetry.request_tracker import RequestTracker
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.surface import SURFACE
from tests.service.raw_requests import request
from tests.service.running import Reply, RunningService, read_reply
from tests.support.waiting import until

VARIES = re.compile(rb"\d{4}-\d\d-\d\dT[0-9:.]+Z|\b[a-z]{1,3}_[0-9a-f]{12,}\b")  # timestamps and ids


def post(service: RunningService, path: str, body: bytes, *headers: str, chunked: bool = False) -> Reply:
    """Send a POST and return the response."""
    with service.raw(request(service, path, body, *headers, chunked=chunked)) as sock:
        return read_reply(sock)


def stable_parts(reply: Reply) -> tuple[Any, ...]:
    """Return the parts of a response that are the same for repeated requests."""
    headers = {name: value for name, value in reply.headers.items() if name not in ("date", "x-request-id")}
    return reply.status, headers, VARIES.sub(b"?", reply.body)


def assert_silent(sock: socket.socket, seconds: float) -> None:
    """Check that no response arrives for the given time."""
    sock.settimeout(seconds)
    with pytest.raises(TimeoutError):
        sock.recv(1)
    sock.settimeout(120)


@pytest.mark.parametrize(("path", "body", "headers"), [
    ("/v1/tasks", b'{"queue":"express","kind":"k","brief":{"x":1}}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express-empty","worker":"w"}', ("content-type: application/json",)),
    ("/v1/tasks/claim", b'{"queue":"nowhere","worker":"w"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w","queue":"express"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w","more":1}', ()),
    ("/v1/tasks/claim", b'{"queue":"express"', ()),
    ("/v1/tasks/claim", b"", ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"\xff"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("content-type: text/plain",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("content-encoding: gzip",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: once",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: a b",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: a", "idempotency-key: b")),
    ("/v1/tasks/claim-batch", b'{"queue":"express","worker":"w","limit":2}', ()),
    ("/v1/tasks/heartbeat", b'{"task_id":"t_none","fencing_token":1}', ()),
    ("/v1/tasks/submit", b'{"task_id":"t_none","fencing_token":1}', ("idempotency-key: k",)),
    ("/v1/tasks/submit", b'{"task_id":"t_none","fencing_token":1}', ()),
    ("/v1/tasks/release", b'{"task_id":"t_none","fencing_token":0}', ()),
    ("/v1/tasks/claim?queue=express", b'{"worker":"w"}', ()),
    ("/v1/tasks/claim", b"{" + b" " * FAST_PATH_BODY_BYTES_MAX + b"}", ()),
])  # fmt: skip
def test_both_paths_return_the_same_response(
    service: RunningService, path: str, body: bytes, headers: tuple[str, ...]
) -> None:
    """Plain and chunked forms of a request get the same response, apart from ids and times."""
    for queue in ("express", "express-empty"):
        service.queue(queue)
    for _ in range(8):
        service.enqueue("express")

    fast_path, ordinary = (post(service, path, body, *headers, chunked=chunked) for chunked in (False, True))

    assert stable_parts(fast_path) == stable_parts(ordinary)


@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("path", ["/v1/tasks/heartbeat", "/v1/leases/reclaim", "/v1/leases/heartbeat-batch"])
def test_both_paths_omit_the_brief_on_request(service: RunningService, path: str, chunked: bool) -> None:
    task_id = service.enqueue(service.queue("preferring"), brief={"text": "the input"})
    claim = b'{"queue":"preferring","worker":"w"}'
    beat = {"task_id": task_id, "fencing_token": 1}
    body = json.dumps({"heartbeats": [beat, beat]} if "batch" in path else beat).encode()

    assert b"the input" in post(service, "/v1/tasks/claim", claim, "prefer: omit-brief", chunked=chunked).body
    assert b"the input" in post(service, path, body, chunked=chunked).body
    assert b'"brief":{}' in post(service, path, body, "prefer: wait=1, omit-brief", chunked=chunked).body


def test_both_paths_reject_an_invalid_key(service: RunningService) -> None:
    """A missing or unknown key is rejected before the body is read."""
    for line in ("authorization: Bearer tessera_wrong", "x: y"):
        head = f"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\n{line}\r\ncontent-length: 5\r\n\r\n"
        with service.raw(head.encode()) as sock:
            assert read_reply(sock).code == "unauthorized"


@pytest.mark.parametrize("cut", [1, 20, -40, -20, -1])
def test_a_split_request_gets_the_same_response(service: RunningService, cut: int) -> None:
    """A request split at any byte gets the same response as a complete one."""
    service.queue("pieces")
    service.enqueue("pieces")
    service.get("/v1/queues")  # caches the key
    whole = request(service, "/v1/tasks/claim", b'{"queue":"pieces","worker":"w"}')
    with service.raw(whole[:cut]) as sock:
        assert_silent(sock, 0.05)
        sock.sendall(whole[cut:])
        assert read_reply(sock).status == 200


def test_a_late_body_takes_the_regular_path(service: RunningService) -> None:
    """A body that arrives seconds after its head is still handled."""
    service.queue("late-body")
    service.enqueue("late-body")
    whole = request(service, "/v1/tasks/claim", b'{"queue":"late-body","worker":"w"}')
    with service.raw(whole[:-9]) as sock:
        assert_silent(sock, 2.2)
        sock.sendall(whole[-9:])
        assert read_reply(sock).status == 200


def test_pipelined_responses_are_in_order(service: RunningService) -> None:
    """Pipelined requests for both paths are answered in order."""
    service.queue("row")
    for _ in range(4):
        service.enqueue("row")
    claim = request(service, "/v1/tasks/claim", b'{"queue":"row","worker":"w"}')
    wrong = request(service, "/v1/tasks/heartbeat", b'{"task_id":"t_none","fencing_token":1}')
    plain = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n"
    last = request(service, "/v1/tasks/claim", b'{"queue":"row","worker":"w"}', "connection: close")
    with service.raw(claim + wrong + plain + claim + claim + plain + last) as sock:
        received = b"".join(iter(partial(sock.recv, 65_536), b""))

    statuses = [int(status) for status in re.findall(rb"HTTP/1.1 (\d+)", received)]
    assert statuses == [200, 404, 200, 200, 200, 200, 200]


def test_an_in_flight_request_completes_during_shutdown(own_service: RunningService) -> None:
    """A request whose body arrives during shutdown is answered with `Connection: close`."""
    own_service.queue("stopping")
    task_id = own_service.enqueue("stopping")
    own_service.claim("stopping")
    body = json.dumps({"task_id": task_id, "fencing_token": 1}).encode()
    whole = request(own_service, "/v1/tasks/heartbeat", body)
    with own_service.raw(whole[:-5]) as sock:
        own_service.get("/healthz")
        own_service.process.terminate()
        until(
            lambda: all(
                each.status != "LISTEN" for each in psutil.Process(own_service.process.pid).net_connections()
            )
        )
        assert_silent(sock, 0.1)
        sock.sendall(whole[-5:])
        reply = read_reply(sock)

    assert (reply.status, reply.headers["connection"]) == (200, "close")
    assert own_service.process.wait(120) == 0


class RecordingWriter:
    """A fake response writer that records responses."""

    def __init__(self) -> None:
        self.answers: list[tuple[int, bytes]] = []
        self.came = asyncio.Event()
        self.hung_up = False

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self.hung_up

    def reply(self, status: int, headers: Any, body: bytes) -> None:
        """Record a response."""
        self.answers.append((status, body))
        self.came.set()


def fast_path_for(engine: LoopEngine, keys: KeyCache) -> FastPath:
    """Build a fast path for an engine."""
    runtime = real_runtime()
    metrics = Metrics()
    settings = Settings()
    log = RequestLog(StringIO(), runtime, False, asyncio.get_running_loop())
    replies = RequestTracker(runtime, Cors(()), metrics, log, None)
    waits = LongPolling(engine, settings, runtime, Notifier(), metrics, None)
    return FastPath(engine, Routes(SURFACE.values()), keys, Edge(None), waits, replies, metrics, runtime)


def test_the_fast_path_needs_a_cached_key_and_no_asyncio_task(tmp_path: Path) -> None:
    """Claims, heartbeats and submits need no asyncio task. An uncached key does not take the fast path."""
    with tessera.open(str(tmp_path / "s.db")) as store:
        store.define_queue("q")
        task_id = store.enqueue(queue="q", kind="k", brief={})
        secret = store.issue_key(scopes=["admin"]).key
    headers = [
        (b"authorization", f"Bearer {secret}".encode()),
        (b"content-length", b"9"),
        (b"idempotency-key", b"k"),
    ]
    lease = json.dumps({"task_id": task_id, "fencing_token": 1}).encode()

    async def main() -> list[int]:
        engine = LoopEngine(str(tmp_path / "s.db"), real_runtime(), asyncio.get_running_loop())
        keys = KeyCache(engine, real_runtime())
        fast_path = fast_path_for(engine, keys)
        assert fast_path.try_request(b"/v1/tasks/claim", headers, None) is None
        await keys.caller(secret, "here")
        statuses = []
        for path, body in (
            (b"claim", b'{"queue":"q","worker":"w"}'),
            (b"heartbeat", lease),
            (b"submit", lease),
        ):
            recorder = RecordingWriter()
            sent = headers[: 2 + (path != b"heartbeat")]
            fast_request = fast_path.try_request(b"/v1/tasks/" + path, sent, recorder)
            assert fast_request is not None
            assert fast_request.accept_body(body)
            fast_request.start()
            assert asyncio.all_tasks() == {asyncio.current_task()}
            await recorder.came.wait()
            statuses.append(recorder.answers[0][0])
        engine.close()
        return statuses

    assert asyncio.run(main()) == [200, 200, 200]


def test_an_unexpected_error_gives_500_and_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """An unexpected engine error gives a 500 without details, and is logged in full."""
    with tessera.open(str(tmp_path / "s.db")) as store:
        secret = store.issue_key(scopes=["admin"]).key
    headers = [(b"authorization", f"Bearer {secret}".encode()), (b"content-length", b"9")]

    async def main() -> tuple[int, bytes]:
        engine = LoopEngine(str(tmp_path / "s.db"), real_runtime(), asyncio.get_running_loop())
        keys = KeyCache(engine, real_runtime())
        await keys.caller(secret, "here")
        fast_path = fast_path_for(engine, keys)
        recorder = RecordingWriter()
        fast_path.call = lambda then, *_: then(RuntimeError("the floor is lava"))
        fast_request = fast_path.try_request(b"/v1/tasks/heartbeat", headers, recorder)
        assert fast_request is not None
        assert fast_request.accept_body(b'{"task_id":"t","fencing_token":1}')
        fast_request.start()
        engine.close()
        return recorder.answers[0]

    with caplog.at_level(logging.ERROR):
        status, body = asyncio.run(main())

    assert status == 500
    assert b"lava" not in body
    assert "lava" in caplog.text
