"""Claims that wait for admission. `benchmarks/admission.py` measures the latencies under overload."""

from __future__ import annotations

import json
import socket
import sys
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import pytest

from tessera.server.throttling import CONCURRENT_CLAIMS
from tests.server.running import RunningService, read_reply, serving
from tests.support.waiting import until

CONNECTIONS = 500


def set_limit(directory: Path, claims: int) -> None:
    """Set how many claims the service admits concurrently. With 0, they wait as if the engine were full."""
    (directory / "disk.new").write_text(f"0 {claims}")
    (directory / "disk.new").replace(directory / "disk")


def limited_service(directory: Path, deadline_seconds: float) -> AbstractContextManager[RunningService]:
    """Run a service whose admission limit follows `set_limit`."""
    set_limit(directory, CONCURRENT_CLAIMS)
    program = [sys.executable, "-m", "benchmarks.slow_disk", str(directory / "disk"), "serve"]
    return serving(directory, program=program, TESSERA_CLAIM_DEADLINE_SECONDS=str(deadline_seconds))


def send_claim(service: RunningService) -> socket.socket:
    """Send a claim on a new connection, without waiting for the response."""
    body = json.dumps({"queue": "q", "worker": "w"})
    head = ["POST /v1/tasks/claim HTTP/1.1", "host: h", f"authorization: Bearer {service.admin}"]
    return service.raw("\r\n".join([*head, f"content-length: {len(body)}", "", body]).encode())


@pytest.mark.costly
def test_heartbeats_and_submits_do_not_wait_behind_claims(tmp_path: Path) -> None:
    """A heartbeat and a submit overtake 500 waiting claims, which are all served afterwards."""
    with limited_service(tmp_path, 60) as service, ExitStack() as stack:
        service.queue("q")
        specs = [{"queue": "q", "kind": "k", "brief": {}}] * (CONNECTIONS + 2)
        assert service.post("/v1/tasks/batch", {"tasks": specs}).status == 201
        lease = {"task_id": service.claim("q").json["task_id"], "fencing_token": 1}
        set_limit(tmp_path, 0)
        claims = [stack.enter_context(send_claim(service)) for _ in range(CONNECTIONS)]
        all_waiting = f"\ntessera_claims_in_line {CONNECTIONS}.0\n".encode()
        until(lambda: all_waiting in service.get("/metrics").body)

        assert service.post("/v1/tasks/heartbeat", lease).status == 200
        assert service.post("/v1/tasks/submit", lease, headers={"idempotency-key": "k"}).status == 200
        assert all_waiting in service.get("/metrics").body

        set_limit(tmp_path, CONCURRENT_CLAIMS)
        claims.append(stack.enter_context(send_claim(service)))
        assert {read_reply(claim).status for claim in claims} == {200}


def test_a_claim_that_waits_too_long_is_rejected(tmp_path: Path) -> None:
    """At its deadline, a claim gets a retry delay in whole seconds. The service recovers afterwards."""
    with limited_service(tmp_path, 0.1) as service:
        service.enqueue(service.queue("q"))
        set_limit(tmp_path, 0)
        rejected = service.claim("q")
        set_limit(tmp_path, CONCURRENT_CLAIMS)

        assert rejected.status == 429
        assert 1 <= int(rejected.headers["retry-after"]) <= 30
        assert service.claim("q").status == 200
