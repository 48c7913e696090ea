"""T11: an MCP client initializes, lists the tools, claims and submits."""

from __future__ import annotations

from typing import Any

import pytest
from mcp import Client

from conformance import backends
from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request
from conformance.tools import REVISIONS, TOOL_NAMES, call_tool, problem, run_session


@pytest.mark.parametrize("revision", REVISIONS)
def test_client_lists_claims_and_submits(bench: Bench, revision: str) -> None:
    """The seven tools have strict schemas, and a claim, a submit and a replayed submit work."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"n": 1})

    async def act(client: Client) -> None:
        listed = {tool.name: tool for tool in (await client.list_tools()).tools}
        assert set(listed) == TOOL_NAMES
        for tool in listed.values():
            assert tool.description
            assert tool.input_schema["additionalProperties"] is False
            assert tool.output_schema is not None
            assert tool.output_schema["additionalProperties"] is False
        claimed = await client.call_tool("claim", {"queue": queue, "worker": "w"})
        lease = claimed.structured_content["lease"]
        assert (lease["task_id"], lease["brief"], claimed.is_error) == (task_id, {"n": 1}, False)
        submission: dict[str, Any] = {
            "task_id": task_id,
            "fencing_token": lease["fencing_token"],
            "output": {"n": 2},
            "idempotency_key": bench.name(),
        }
        first, again = [(await client.call_tool("submit", submission)).structured_content for _ in range(2)]
        assert (first["state"], first["replayed"]) == ("done", False)
        assert again == {**first, "replayed": True}

    run_session(bench.backend.url, bench.backend.key, revision, act)
    assert bench.state(task_id) == "done"
    audit(bench)


@pytest.mark.parametrize("revision", REVISIONS)
def test_empty_claim_is_not_an_error(bench: Bench, revision: str) -> None:
    """A claim on an empty queue returns a null lease and a retry delay."""
    result = call_tool(
        bench.backend.url, bench.backend.key, revision, "claim", queue=bench.queue(), worker="w"
    )
    assert not result.is_error
    assert result.structured_content["lease"] is None
    assert 1 <= result.structured_content["retry_after_seconds"] <= 30
    audit(bench)


@pytest.mark.parametrize("revision", REVISIONS)
def test_errors_are_readable_tool_results(bench: Bench, revision: str) -> None:
    """An unknown argument and a stale token each return a problem document with the right error code."""
    url, key = bench.backend.url, bench.backend.key
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    unknown = problem(call_tool(url, key, revision, "claim", queue=queue, worker="w", more=1))
    assert (unknown["status"], unknown["code"]) == (400, "invalid_request")
    old = {"task_id": task_id, "fencing_token": lease.fencing_token + 1}
    stale = problem(call_tool(url, key, revision, "heartbeat", **old))
    assert (stale["status"], stale["code"]) == (409, "stale_lease")
    audit(bench)


@pytest.mark.parametrize("revision", REVISIONS)
def test_claim_is_idempotent(bench: Bench, revision: str) -> None:
    """Repeating a claim with its idempotency key returns the same live lease and counts one attempt."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    arguments = {"queue": queue, "worker": "w", "idempotency_key": bench.name()}
    url, key = bench.backend.url, bench.backend.key
    first, again = (call_tool(url, key, revision, "claim", **arguments).structured_content for _ in range(2))
    assert first == again
    assert bench.task(task_id).attempts == 1
    audit(bench)


def test_method_key_origin_and_host_are_checked(bench: Bench) -> None:
    """GET returns 405, a missing key 401, and a foreign Origin or Host 403."""
    bench.queue()
    url, key = bench.backend.url, bench.backend.key
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
    accept = {"Accept": "application/json, text/event-stream"}
    assert send_request(url, "GET", "/mcp", key).is_error(405, "method_not_allowed")
    assert send_request(url, "POST", "/mcp", None, message, **accept).is_error(401, "unauthorized")
    page = send_request(url, "POST", "/mcp", key, message, Origin="https://evil.example", **accept)
    assert page.is_error(403, "forbidden")
    if backends.name() != "edge":  # Cloudflare routes only the Worker's own hostnames to it
        assert send_request(url, "POST", "/mcp", key, message, Host="evil.example", **accept).is_error(
            403, "forbidden"
        )
    assert send_request(url, "POST", "/mcp", key, message, **accept).status == 200
    audit(bench)
