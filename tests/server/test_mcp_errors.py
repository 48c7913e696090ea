"""Errors from MCP tools and from the `/mcp` endpoint itself."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from mcp import Client
from mcp.shared.exceptions import MCPError

import tessera
from tessera.core.limits import OUTPUT_BYTES_MAX
from tests.server.running import HOST, BackgroundCall, RunningService, serving
from tests.server.tools import ACCEPT, MODES, call, good, hold, of, post, refused, talk
from tests.support.waiting import until

ANSWER = b'{"jsonrpc": "2.0", "id": 1, "result": {}}'
NO_LEASE = {"task_id": "t_none", "fencing_token": 1}


@pytest.fixture(scope="module")
def cors_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service with one allowed origin and one allowed host name."""
    listed = {"TESSERA_CORS_ORIGINS": "https://listed.example", "TESSERA_MCP_HOSTS": "named.example"}
    with serving(tmp_path_factory.mktemp("listing"), **listed) as running:
        yield running


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    ("tool", "given"),
    [
        ("queues", {"x": 1}), ("claim", {"queue": "q", "worker": "w", "x": 1}), ("claim", {"queue": "q"}),
        ("claim", {"queue": "q", "worker": "w", "wait_seconds": 26}), ("claim", {"queue": 7, "worker": "w"}),
        ("heartbeat", {**NO_LEASE, "x": 1}), ("submit", NO_LEASE), ("split", {**NO_LEASE, "children": []}),
        ("split", {**NO_LEASE, "children": [{"brief": {}, "x": 1}]}), ("park", NO_LEASE),
        ("resume", {"task_id": "t_none"}), ("submit", {**NO_LEASE, "idempotency_key": "a\r\nb"}),
        ("submit", {**NO_LEASE, "idempotency_key": ""}),
        ("submit", {**NO_LEASE, "idempotency_key": "k" * 256}),
        ("submit", {**NO_LEASE, "idempotency_key": "k", "output": 2**60}),
    ],
)  # fmt: skip
def test_h06_invalid_arguments_are_rejected(
    service: RunningService, mode: str, tool: str, given: dict[str, Any]
) -> None:
    """H06: unknown, missing, invalid and oversized arguments give `invalid_request` in every tool."""
    problem = refused(call(service, tool, mode=mode, **given))
    assert (problem["code"], problem["status"], problem["definite"]) == ("invalid_request", 400, True)


def test_errors_do_not_echo_arguments(service: RunningService) -> None:
    """Neither tool errors nor protocol errors echo a submitted value."""
    marker = "sesame-9f3"
    replies = [
        post(service, "tools/call", {"name": "claim", "arguments": {"queue": marker + " ", "worker": "w"}}),
        post(
            service, "tools/call", {"name": "claim", "arguments": {"queue": "q", "effect_classes": [marker]}}
        ),
        post(service, "tools/call", {"name": marker, "arguments": {}}),
        post(service, "tools/call", {"name": [marker]}),
        post(service, "tools/list", {"cursor": {marker: 1}}),
        post(service, "initialize", {"protocolVersion": {marker: marker}}),
        service.post("/mcp", {"jsonrpc": "2.0", "id": {marker: marker}, "method": marker}, headers=ACCEPT),
        service.post("/mcp", b'{"jsonrpc": "' + marker.encode(), headers=ACCEPT),
    ]
    assert [reply.status for reply in replies] == [200, 200, 200, 200, 200, 200, 400, 400]
    assert [reply.body for reply in replies if marker.encode() in reply.body] == []


@pytest.mark.parametrize("tool", ["heartbeat", "submit", "split", "park", "resume"])
def test_an_unknown_task_is_not_found(service: RunningService, tool: str) -> None:
    """Every task tool gives `not_found` for a missing task."""
    assert refused(call(service, tool, **_lease_arguments(tool, NO_LEASE)))["code"] == "not_found"


@pytest.mark.parametrize("tool", ["heartbeat", "submit", "split", "park"])
def test_an_old_lease_is_stale(service: RunningService, tool: str) -> None:
    """An old fencing token gives `stale_lease` with advice to stop, and changes nothing."""
    lease = hold(service, f"stale-{tool}")
    old = {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"] + 1}
    problem = refused(call(service, tool, **_lease_arguments(tool, old)))
    assert problem["code"] == "stale_lease"
    assert "Stop" in problem["next"]
    assert service.get("/v1/counts").json["queues"][f"stale-{tool}"]["leased"] == 1


@pytest.mark.parametrize("tool", ["heartbeat", "submit", "split", "park"])
def test_a_lease_of_another_key_is_denied(service: RunningService, tool: str) -> None:
    """Using a lease with a key that did not claim it gives `scope_denied`."""
    lease = hold(service, f"theirs-{tool}")
    key = service.key()
    assert (
        refused(call(service, tool, key=key, **_lease_arguments(tool, of(lease))))["code"] == "scope_denied"
    )


def test_tools_report_missing_permissions(service: RunningService) -> None:
    """In claim and resume, another queue gives `forbidden` and a missing effect class `scope_denied`."""
    holder = service.key()
    lease = hold(service, "covered", holder)
    good(call(service, "park", key=holder, **of(lease, reason="?")))
    elsewhere = service.key(queues=[service.queue("elsewhere")])
    assert refused(call(service, "claim", key=elsewhere, queue="covered", worker="w"))["code"] == "forbidden"
    answer = {"task_id": lease["task_id"], "input": 1}
    assert refused(call(service, "resume", key=elsewhere, **answer))["code"] == "forbidden"
    # this key parked the task
    assert refused(call(service, "resume", key=holder, **answer))["code"] == "forbidden"
    claimed = call(service, "claim", key=elsewhere, queue="elsewhere", worker="w", effect_classes=["public"])
    assert refused(claimed)["code"] == "scope_denied"


def test_tools_report_state_and_idempotency_conflicts(service: RunningService) -> None:
    """Resuming a task that is not parked gives `invalid_state`. Reusing an idempotency key is a conflict."""
    first = hold(service, "past-1")
    second = hold(service, "past-2")
    other = service.key()
    given = {"task_id": first["task_id"], "input": 1}
    assert refused(call(service, "resume", key=other, **given))["code"] == "invalid_state"
    good(call(service, "submit", **of(first, idempotency_key="past")))
    conflict = refused(call(service, "submit", **of(second, idempotency_key="past")))
    assert conflict["code"] == "idempotency_conflict"
    assert first["task_id"] not in json.dumps(conflict)


def test_a_rate_limited_claim_gets_a_retry_delay(tmp_path: Path) -> None:
    """A claim over the rate limit gives `rate_limited` with a retry delay."""
    with serving(tmp_path, TESSERA_CLAIMS_PER_MINUTE="1") as service:
        service.queue("q")
        good(call(service, "claim", queue="q", worker="w"))
        problem = refused(call(service, "claim", queue="q", worker="w"))
        assert problem["code"] == "rate_limited"
        assert problem["retry_after_seconds"] > 0


def test_shutdown_ends_waiting_claims(own_service: RunningService) -> None:
    """A waiting claim gets `unavailable` at shutdown, and the service exits cleanly."""
    own_service.queue("q")
    params = {"name": "claim", "arguments": {"queue": "q", "worker": "w", "wait_seconds": 25}}
    post(own_service, "tools/list")
    background_call = BackgroundCall(post, own_service, "tools/call", params)
    own_service.until_waiting(1)
    assert own_service.stop() == 0
    reply = background_call.result()
    assert json.loads(reply.json["result"]["content"][0]["text"])["code"] == "unavailable"


@pytest.mark.parametrize("method", ["GET", "DELETE", "PUT", "HEAD"])
def test_only_post_is_allowed(service: RunningService, method: str) -> None:
    """`/mcp` has no streams or sessions, so other methods give 405 and name POST."""
    reply = service.call(method, "/mcp")
    assert (reply.status, reply.headers["allow"]) == (405, "POST, OPTIONS")


def test_a_valid_key_is_required(service: RunningService) -> None:
    """A missing, invalid or revoked key, or one in the query, gives 401."""
    assert post(service, "tools/list", key="wrong").code == "unauthorized"
    assert service.post("/mcp", {}, key=None).code == "unauthorized"
    assert service.post(f"/mcp?token={service.admin}", {}).code == "unauthorized"
    with tessera.open(str(service.store)) as store:
        issued = store.issue_key()
        assert post(service, "tools/list", key=issued.key).status == 200
        params = {"name": "queues", "arguments": {}}
        assert post(service, "tools/call", params, key=issued.key).status == 200
        service.post(f"/v1/admin/keys/{issued.grant.key_id}/revoke", {})
    assert post(service, "tools/call", params, key=issued.key).code == "unauthorized"
    assert post(service, "tools/list", key=issued.key).code == "unauthorized"


def test_unsupported_bodies_are_rejected(service: RunningService) -> None:
    """Other media types, compression, batches, responses and garbage are rejected. Notifications are
    accepted.
    """
    headers = ACCEPT | {"content-type": "application/json"}
    assert service.post("/mcp", b"{}", headers={"content-type": "text/plain"}).status == 415
    assert service.post("/mcp", b"{}", headers=headers | {"content-encoding": "gzip"}).status == 415
    assert service.post("/mcp", {}, headers={"accept": "text/html"}).status == 400
    assert post(service, "tools/list", accept="text/html").status == 406
    codes = [
        service.post("/mcp", body, headers=headers).json["error"]["code"]
        for body in (b"", b"{", b'{"a": NaN}', b"[]", b"[{}]", b"{}", ANSWER)
    ]
    assert codes == [-32700, -32700, -32700, -32600, -32600, -32600, -32600]
    deep = b'{"params": {"a": ' + b"[" * 190_000
    for body, code in ((rb'{"method": "\ud800"}', -32700), (deep, -32600)):
        assert service.post("/mcp", body, headers=headers).json["error"]["code"] == code
    noted = {"jsonrpc": "2.0", "method": "notifications/initialized"}
    reply = service.post("/mcp", noted, headers=headers)
    assert (reply.status, reply.body) == (202, b"")
    assert post(service, "resources/list").json["error"]["code"] == -32601
    assert post(service, "tools/list", mcp_protocol_version="1999-01-01").status == 400


@pytest.mark.parametrize(
    ("value", "limit"),
    [("[" * 250 + "]" * 250, "200 levels"), ("9" * 5_000, "2^53"), ("1234567890.123456789012", "rounded")],
    ids=["deep", "integer", "fraction"],
)
def test_a_refusal_names_the_limit_and_the_request(service: RunningService, value: str, limit: str) -> None:
    params = f'{{"name": "queues", "arguments": {{"a": {value}}}}}'
    body = f'{{"jsonrpc": "2.0", "id": "r7", "method": "tools/call", "params": {params}}}'
    reply = service.post("/mcp", body.encode(), headers=ACCEPT | {"content-type": "application/json"}).json
    assert reply["id"] == "r7"
    assert limit in reply["error"]["message"]


@pytest.mark.costly
@pytest.mark.parametrize("mode", MODES)
def test_i15_a_limit_is_the_same_as_over_http(service: RunningService, mode: str) -> None:
    """I15: an output of exactly 1 MiB in canonical form is stored, and a larger one is rejected."""
    lease = hold(service, f"limit-{mode}")
    remaining = OUTPUT_BYTES_MAX - 2 - 3 * (OUTPUT_BYTES_MAX // 3 - 1)  # bytes left after the quotes
    output = "€" * (OUTPUT_BYTES_MAX // 3 - 1) + "x" * remaining
    over = call(service, "submit", mode=mode, **of(lease, output=output + "x", idempotency_key=mode))
    assert refused(over)["code"] == "invalid_request"
    good(call(service, "submit", mode=mode, **of(lease, output=output, idempotency_key=mode)))


@pytest.mark.parametrize("revision", ["2025-11-25", "2026-07-28"])
def test_subscriptions_are_not_supported(service: RunningService, revision: str) -> None:
    """A subscription request immediately gets "method not found" with its id."""
    about = {
        "io.modelcontextprotocol/protocolVersion": revision,
        "io.modelcontextprotocol/clientCapabilities": {},
    }
    params = {"notifications": {"toolsListChanged": True}, "_meta": about}
    headers = {"mcp_protocol_version": revision, "mcp_method": "subscriptions/listen"}
    reply = post(service, "subscriptions/listen", params, **headers)

    assert reply.status == (404 if revision == "2026-07-28" else 200)
    assert (reply.json["id"], reply.json["error"]["code"]) == (1, -32601)


def test_an_unknown_tool_is_a_protocol_error(service: RunningService) -> None:
    """Calling a tool that is not offered gives error -32602, not a result."""

    async def act(client: Client) -> None:
        for tool in ("nothing", "enqueue"):
            with pytest.raises(MCPError, match="unknown tool"):
                await client.call_tool(tool, {})

    talk(service, act)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200), ({"host": "localhost:1"}, 200), ({"host": "[::1]:1"}, 200), ({"host": "127.0.0.1"}, 200),
        ({"host": "evil.example"}, 403), ({"host": "localhost.evil.example"}, 403),
        ({"host": "10.0.0.1"}, 403),
        ({"origin": "http://localhost:6274"}, 200), ({"origin": "https://listed.example"}, 200),
        ({"origin": "https://evil.example"}, 403), ({"origin": "null"}, 403),
        ({"origin": "http://10.0.0.1"}, 403),
        ({"origin": "https://listed.example.evil"}, 403), ({"origin": "file://localhost"}, 403),
        ({"host": "named.example"}, 200),
    ],
)  # fmt: skip
def test_h16_foreign_origins_and_hosts_are_rejected(
    cors_service: RunningService, headers: dict[str, str], status: int
) -> None:
    """H16: a valid key does not bypass the origin and host checks."""
    reply = post(cors_service, "tools/list", **headers)
    assert reply.status == status
    if status == 403:
        assert reply.code == "forbidden"


def test_h11_a_key_in_an_argument_is_never_revealed(service: RunningService) -> None:
    """H11: the caller's key in an argument is rejected, and appears in no response, event or log."""
    key = service.key()
    hidden = {"name": "claim", "arguments": {"queue": "q", "worker": key, "api_key": key}}
    assert post(service, "tools/call", hidden, key=key).code == "invalid_request"
    assert post(service, key, {key: key}, key=key).code == "invalid_request"
    good(call(service, "queues", key=key))
    events = service.get("/v1/events?limit=10000").body
    everything = [*service.seen, events, service.log.read_bytes()]
    assert [content for content in everything if key[:16].encode() in content] == []


def test_h01_half_a_message_has_no_effect(service: RunningService) -> None:
    """H01: clients that disconnect mid-body have no effect and do not disturb others."""
    head = (
        f"POST /mcp HTTP/1.1\r\nhost: {HOST}\r\nauthorization: Bearer {service.admin}\r\n"
        "content-type: application/json\r\ncontent-length: 1000\r\n\r\n"
    )
    process = psutil.Process(service.process.pid)
    before = process.num_fds()
    for _ in range(50):
        service.raw(head.encode() + b'{"jsonrpc"').close()
    assert post(service, "tools/list").status == 200
    until(lambda: process.num_fds() < before + 10)


def test_header_and_body_revisions_must_match(service: RunningService) -> None:
    """Different revisions in the header and in `_meta` give 400."""
    about = {
        "io.modelcontextprotocol/protocolVersion": "2025-11-25",
        "io.modelcontextprotocol/clientCapabilities": {},
    }
    headers = {"mcp_protocol_version": "2026-07-28", "mcp_method": "tools/list"}
    reply = post(service, "tools/list", {"_meta": about}, **headers)
    assert (reply.status, reply.json["error"]["code"]) == (400, -32020)


def test_supported_revisions_are_listed(service: RunningService) -> None:
    """Both the error for an unsupported revision and discovery list the revision without a handshake."""
    for version, method in (("2027-01-01", "tools/list"), ("2026-07-28", "server/discover")):
        about = {
            "io.modelcontextprotocol/protocolVersion": version,
            "io.modelcontextprotocol/clientCapabilities": {},
        }
        reply = post(service, method, {"_meta": about}, mcp_protocol_version=version, mcp_method=method)
        discovered = (
            reply.json["result"]["supportedVersions"] if reply.status == 200 else reply.json["error"]["data"]
        )
        supported = discovered if isinstance(discovered, list) else discovered["supported"]
        assert supported == ["2026-07-28"]


def _lease_arguments(tool: str, lease: dict[str, Any]) -> dict[str, Any]:
    """Return a tool's arguments for a lease."""
    extra: dict[str, dict[str, Any]] = {
        "submit": {"idempotency_key": f"k-{lease['task_id']}"},
        "split": {"children": [{"brief": {}}]},
        "park": {"reason": "?"},
    }
    if tool == "resume":
        return {"task_id": lease["task_id"], "input": 1}
    return {**lease, **extra.get(tool, {})}
