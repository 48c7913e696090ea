"""T02: writes are POST-only; any other method on a write path is 405 and changes nothing."""

from __future__ import annotations

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request
from conformance.service.paths import ALSO_READABLE, WRITES

METHODS = ("GET", "PUT", "PATCH", "DELETE")


@pytest.mark.parametrize("path", WRITES)
def test_writes_require_post(bench: Bench, path: str) -> None:
    """Other methods on a write path return 405 with an `Allow` header and change nothing."""
    task_id = bench.enqueue(bench.queue())
    fields = {"task_id": task_id, "reason": "no", "queue": bench.queues[0], "worker": "w"}
    before = bench.task(task_id), len(bench.log())
    for method in METHODS:
        if method == "GET" and path in ALSO_READABLE:
            assert send_request(bench.backend.url, method, path, bench.backend.key).status in (200, 404)
            continue
        response = send_request(bench.backend.url, method, path, bench.backend.key, fields)
        assert response.is_error(405, "method_not_allowed"), response
        assert "POST" in response.headers["Allow"]
        assert (method in response.headers["Allow"]) is False
    assert (bench.task(task_id), len(bench.log())) == before
    audit(bench)


def test_get_with_write_parameters_does_nothing(bench: Bench) -> None:
    """A GET with a claim's fields in the query string returns 405 and claims nothing."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    path = f"/v1/tasks/claim?queue={queue}&worker=w"
    assert send_request(bench.backend.url, "GET", path, bench.backend.key).is_error(405, "method_not_allowed")
    assert send_request(bench.backend.url, "HEAD", path, bench.backend.key).status == 405
    assert bench.state(task_id) == "ready"
    audit(bench)


def test_read_only_paths_reject_post(bench: Bench) -> None:
    """A POST to a read-only path returns 405 with GET in the `Allow` header."""
    bench.queue()
    for path in ("/v1/counts", "/v1/health", "/v1/events"):
        response = send_request(bench.backend.url, "POST", path, bench.backend.key, {})
        assert response.is_error(405, "method_not_allowed"), response
        assert "GET" in response.headers["Allow"]
    audit(bench)
