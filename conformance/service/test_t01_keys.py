"""T01: requests require an API key, and a key gives access only to what its grant covers."""

from __future__ import annotations

import secrets

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request
from conformance.service.paths import LOOKS, WRITES


@pytest.mark.parametrize("path", [*WRITES, *LOOKS])
def test_requests_require_a_key(bench: Bench, path: str) -> None:
    """Every path except health returns 401 without an API key."""
    method, body = ("POST", {}) if path in WRITES else ("GET", None)
    response = send_request(bench.backend.url, method, path, None, body)
    assert response.is_error(401, "unauthorized"), response
    assert send_request(bench.backend.url, "GET", "/v1/health").status == 200


def test_invalid_keys_are_rejected(bench: Bench) -> None:
    """An unknown key, a truncated key and a non-Bearer scheme each return 401."""
    bench.queue()
    url, good = bench.backend.url, bench.backend.key
    unknown = send_request(url, "GET", "/v1/counts", secrets.token_urlsafe(32))
    cut = send_request(url, "GET", "/v1/counts", good[:-1])
    basic = send_request(url, "GET", "/v1/counts", Authorization=f"Basic {good}")
    for response in (unknown, cut, basic):
        assert response.is_error(401, "unauthorized"), response
    audit(bench)


def test_key_for_another_queue_is_rejected(bench: Bench) -> None:
    """A key cannot enqueue, read, claim or cancel tasks outside its own queues."""
    ours, theirs = bench.queue(), bench.queue()
    task_id = bench.enqueue(theirs)
    key = bench.client.issue_key(queues=[ours], effect_classes=["read"]).key
    url = bench.backend.url
    spec = {"queue": theirs, "kind": "work", "brief": {}}
    for response in (
        send_request(url, "POST", "/v1/tasks", key, spec),
        send_request(url, "GET", f"/v1/tasks/{task_id}", key),
        send_request(url, "GET", f"/v1/tasks/{task_id}/results", key),
        send_request(url, "POST", "/v1/tasks/claim", key, {"queue": theirs, "worker": "w"}),
        send_request(url, "POST", "/v1/tasks/cancel", key, {"task_id": task_id, "reason": "mine"}),
    ):
        assert response.is_error(403, "forbidden"), response
    created = send_request(url, "POST", "/v1/tasks", key, {**spec, "queue": ours})
    assert created.status == 201
    assert bench.state(created.body["task_id"]) == bench.state(task_id) == "ready"
    audit(bench)


def test_revocation_takes_effect_immediately(bench: Bench) -> None:
    """The first request after a revocation returns 401, even if the key was just used."""
    issued = bench.client.issue_key(queues=[bench.queue()], effect_classes=["read"])
    url = bench.backend.url
    assert send_request(url, "GET", "/v1/counts", issued.key).status == 200
    bench.client.revoke_key(issued.grant.key_id)
    assert send_request(url, "GET", "/v1/counts", issued.key).is_error(401, "unauthorized")
    audit(bench)


def test_key_in_query_string_is_rejected(bench: Bench) -> None:
    """A valid key in the query string returns 401, because URLs end up in logs."""
    queue = bench.queue()
    key = bench.client.issue_key(queues=[queue], effect_classes=["read"]).key
    url = bench.backend.url
    for name in ("key", "token", "api_key", "access_token"):
        assert send_request(url, "GET", f"/v1/counts?{name}={key}").is_error(401, "unauthorized")
        assert send_request(url, "GET", f"/v1/counts?{name}={key}", key).is_error(401, "unauthorized")
    audit(bench)
