"""T16: no key appears in a response, a page or a log."""

from __future__ import annotations

from typing import Any

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import Response, send_request

SHOWN_MAX = 8  # a key prefix of this length must not appear anywhere


def test_key_is_shown_only_when_issued(bench: Bench) -> None:
    """A key's secret is absent from the key list, the event log and the revocation response."""
    issued = bench.client.issue_key(queues=[bench.queue()], effect_classes=["read"])
    url, admin = bench.backend.url, bench.backend.key
    revoked = send_request(url, "POST", f"/v1/admin/keys/{issued.grant.key_id}/revoke", admin, {})
    assert revoked.status == 200
    seen = [revoked, send_request(url, "GET", "/v1/admin/keys", admin), *_all_events(bench)]
    assert seen[1].status == 200
    assert issued.grant.key_id in seen[1].text
    assert [response for response in seen if issued.key[:SHOWN_MAX] in response.whole] == []
    audit(bench)


def test_misplaced_key_is_never_echoed(bench: Bench) -> None:
    """A valid key sent in the wrong place appears in no response, page, event or log."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    key = bench.client.issue_key(queues=[queue], effect_classes=["read"]).key
    responses = [*_misplaced(bench.backend.url, key, queue, task_id), *_all_events(bench)]
    responses += [
        send_request(bench.backend.url, "GET", page, key) for page in ("/board", "/healthz", "/v1/health")
    ]
    assert {response.status for response in responses[:5]} <= {400, 401, 403, 404}
    found = [response for response in responses if key[:SHOWN_MAX] in response.whole]
    assert found == []
    log = bench.backend.said()
    assert "/v1/tasks" in log  # confirm that requests are logged
    assert key[:SHOWN_MAX] not in log
    assert bench.backend.key[:SHOWN_MAX] not in log
    audit(bench)


def _misplaced(url: str, key: str, queue: str, task_id: str) -> list[Response]:
    """Send requests with the key in the query, the path, an unknown field, an invalid value or a header."""
    claim = {"queue": queue, "worker": "w"}
    return [
        send_request(url, "GET", f"/v1/tasks?token={key}", key),
        send_request(url, "GET", f"/v1/tasks/{key}", key),
        send_request(url, "POST", "/v1/tasks/claim", key, {**claim, "api_key": key}),
        send_request(url, "POST", "/v1/tasks/claim", key, {**claim, "kinds": [f"{key} "]}),
        send_request(url, "POST", "/v1/tasks/claim", None, claim, X_Api_Key=key),
        send_request(url, "POST", "/v1/tasks/claim", f"{key}x", claim),
        send_request(
            url, "GET", f"/{key}", None, None, Cookie=f"key={key}", Referer=f"https://here.example/?{key}"
        ),
        _tool(url, key, {**claim, "api_key": key}),
        _tool(url, key, {**claim, "kinds": [f"{key} "]}),
        send_request(url, "GET", f"/v1/tasks/{task_id}", key),
    ]


def _tool(url: str, key: str, arguments: dict[str, Any]) -> Response:
    """Call the MCP `claim` tool with a raw request."""
    params = {"name": "claim", "arguments": arguments}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    return send_request(url, "POST", "/mcp", key, message, Accept="application/json, text/event-stream")


def _all_events(bench: Bench) -> list[Response]:
    pages, after = [], 0
    while True:
        page = send_request(
            bench.backend.url, "GET", f"/v1/events?after={after}&limit=10000", bench.backend.key
        )
        assert page.status == 200
        pages.append(page)
        if not page.body["events"]:
            return pages
        after = page.body["events"][-1]["seq"]
