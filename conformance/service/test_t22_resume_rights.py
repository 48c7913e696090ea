"""T22: resuming requires the task's effect class, plus `admin` for `write-repo` and `public` tasks.

These tests cover HTTP and MCP. `test_t22_pages.py` covers the web UI.
"""

from __future__ import annotations

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request
from conformance.tools import call_tool, problem

ADMIN = ["admin"]


RIGHTS = pytest.mark.parametrize(
    ("task", "held", "scopes", "error_code"),
    [
        ("write-internal", ["read"], [], "scope_denied"),
        ("write-internal", ["write-repo"], ADMIN, "scope_denied"),
        ("write-internal", ["write-internal"], [], None),
        ("write-repo", ["write-repo"], [], "scope_denied"),
        ("write-repo", ["write-internal"], ADMIN, "scope_denied"),
        ("write-repo", ["write-repo"], ADMIN, None),
    ],
)


@RIGHTS
def test_resume_requires_task_permissions(
    bench: Bench, task: str, held: list[str], scopes: list[str], error_code: str | None
) -> None:
    """A key that lacks the task's effect class or a required `admin` scope gets 403 and changes nothing."""
    queue, url = bench.queue(), bench.backend.url
    task_id = bench.enqueue(queue, effect_class=task)
    lease = bench.claim(queue)
    bench.client.park(lease.task_id, lease.fencing_token, "may I?")
    key = bench.client.issue_key(queues=[queue], effect_classes=held, scopes=scopes).key
    response = send_request(url, "POST", "/v1/tasks/resume", key, {"task_id": task_id, "input": 1, "park": 1})
    if error_code is None:
        assert (response.status, response.body["state"]) == (200, "ready")
    else:
        assert response.is_error(403, error_code), response
        assert (bench.state(task_id), bench.task(task_id).parks) == ("waiting", 1)
    audit(bench)


def test_resume_requires_queue_access(bench: Bench) -> None:
    """A key for another queue gets 403 `forbidden`, even with the `admin` scope."""
    queue, other = bench.queue(), bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    bench.client.park(lease.task_id, lease.fencing_token, "may I?")
    key = bench.client.issue_key(queues=[other], effect_classes=["read"], scopes=ADMIN).key
    response = send_request(
        bench.backend.url, "POST", "/v1/tasks/resume", key, {"task_id": task_id, "input": 1}
    )
    assert response.is_error(403, "forbidden"), response
    audit(bench)


@RIGHTS
def test_mcp_resume_requires_the_same_permissions(
    bench: Bench, task: str, held: list[str], scopes: list[str], error_code: str | None
) -> None:
    """The MCP `resume` tool enforces the same permissions as the HTTP route."""
    queue, url = bench.queue(), bench.backend.url
    task_id = bench.enqueue(queue, effect_class=task)
    lease = bench.claim(queue)
    bench.client.park(lease.task_id, lease.fencing_token, "may I?")
    key = bench.client.issue_key(queues=[queue], effect_classes=held, scopes=scopes).key
    result = call_tool(url, key, "2026-07-28", "resume", task_id=task_id, input=1, park=1)
    if error_code is None:
        assert result.structured_content["state"] == "ready"
    else:
        assert (problem(result)["status"], problem(result)["code"]) == (403, error_code)
        assert (bench.state(task_id), bench.task(task_id).parks) == ("waiting", 1)
    audit(bench)
