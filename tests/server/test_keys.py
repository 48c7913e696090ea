"""API keys: authentication, throttling, revocation, expiry and secrecy."""

from __future__ import annotations

import re
import sqlite3
from pathlib import Path

import pytest

import tessera
from tessera.server.authentication import WRONG_KEYS_BURST, WRONG_KEYS_SECONDS
from tests.server.running import FOREVER_SECONDS, BackgroundCall, RunningService, read_reply, serving


def invalid_key(number: int) -> str:
    """Return an invalid key with a unique prefix."""
    return f"tessera_{number:04d}{'x' * 39}"


def test_invalid_keys_are_throttled_by_address(own_service: RunningService) -> None:
    """Many invalid keys from one address give 429, while valid keys from that address still work."""
    codes = [
        own_service.get("/v1/queues", key=invalid_key(number)).code for number in range(WRONG_KEYS_BURST + 5)
    ]

    assert codes[:WRONG_KEYS_BURST] == ["unauthorized"] * WRONG_KEYS_BURST
    assert codes[-1] == "rate_limited"
    refused = own_service.get("/v1/queues", key=invalid_key(9_999))
    assert (refused.status, refused.json["definite"]) == (429, True)
    assert 1 <= int(refused.headers["retry-after"]) <= WRONG_KEYS_SECONDS
    assert own_service.get("/v1/queues").status == 200
    assert own_service.get("/v1/queues", key=own_service.key()).status == 200


def test_invalid_keys_are_throttled_by_prefix(tmp_path: Path) -> None:
    """Behind an edge proxy, throttling is per forwarded address and per key prefix."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="an edge secret") as own_service:
        edge = {"x-edge-auth": "an edge secret"}
        for number in range(WRONG_KEYS_BURST + 2):
            forwarded = {**edge, "x-forwarded-for": f"10.0.0.{number}"}
            last = own_service.get("/v1/queues", key=f"tessera_guess123-{number}", headers=forwarded)
        elsewhere = own_service.get(
            "/v1/queues", key=invalid_key(1), headers={**edge, "x-forwarded-for": "10.9.9.9"}
        )

    assert last.code == "rate_limited"
    assert elsewhere.code == "unauthorized"


def test_a_proxy_may_add_the_address_in_a_header_of_its_own(tmp_path: Path) -> None:
    """HAProxy does so. Its clients would otherwise share one address, and be throttled together."""
    head = "GET /v1/queues HTTP/1.1\r\nhost: x\r\nx-edge-auth: an edge secret\r\nx-forwarded-for: ::1\r\n"
    with serving(tmp_path, TESSERA_EDGE_SECRET="an edge secret") as own_service:
        for number in range(WRONG_KEYS_BURST + 2):
            rest = f"x-forwarded-for: 10.0.0.{number}\r\nauthorization: Bearer {invalid_key(number)}\r\n\r\n"
            with own_service.raw(f"{head}{rest}".encode()) as connection:
                assert read_reply(connection).code == "unauthorized"


@pytest.mark.parametrize("value", ["", "Bearer", "Bearer ", "Basic {}", "{}", "Token {}"])
def test_only_the_bearer_scheme_is_accepted(service: RunningService, value: str) -> None:
    """Only the Bearer scheme is accepted."""
    given = {"authorization": value.format(service.admin)}

    assert service.get("/v1/queues", key=None, headers=given).code == "unauthorized"
    assert (
        service.get("/v1/queues", key=None, headers={"authorization": f"bearer {service.admin}"}).status
        == 200
    )


def test_a_key_in_the_query_is_rejected(service: RunningService) -> None:
    """A key in the query gives 401 under any parameter name, even with a valid header."""
    for query in (
        f"key={service.admin}",
        "token=abc",
        f"limit=1&access_token={service.admin}",
        f"queue={service.admin}",
    ):
        assert service.get(f"/v1/tasks?{query}").code == "unauthorized"


def test_a_request_cannot_contain_its_own_key(service: RunningService) -> None:
    """A request that contains its own key in the body or idempotency key is rejected."""
    service.queue("own-key")
    task_id = service.enqueue("own-key")
    service.claim("own-key")
    for brief in ({"token": service.admin}, {service.admin: 1}):
        body = {"queue": "own-key", "kind": "k", "brief": brief}
        assert service.post("/v1/tasks", body).code == "invalid_request"
    submit = {"task_id": task_id, "fencing_token": 1}
    reply = service.post("/v1/tasks/submit", submit, headers={"idempotency-key": service.admin})
    assert reply.code == "invalid_request"
    assert service.post("/v1/tasks/claim", {"queue": "own-key", "worker": service.admin}).status == 400


def test_key_changes_by_another_process_apply_immediately(service: RunningService) -> None:
    """Keys issued or revoked with the CLI take effect immediately in a running service."""
    with tessera.open(str(service.store)) as store:
        issued = store.issue_key(name="beside")
        assert service.get("/v1/queues", key=issued.key).status == 200
        store.revoke_key(issued.grant.key_id)
        assert service.get("/v1/queues", key=issued.key).code == "unauthorized"


def test_an_expired_key_is_rejected(service: RunningService) -> None:
    """A cached key is rejected as soon as it expires."""
    key = service.key(name="brief life")
    assert service.get("/v1/queues", key=key).status == 200
    other = sqlite3.connect(service.store)
    with other:
        other.execute("update keys set expires_at = 1 where name = 'brief life'")
    other.close()

    assert service.get("/v1/queues", key=key).code == "unauthorized"


@pytest.mark.costly
def test_revoking_a_key_fails_its_waiting_claim(patient_service: RunningService) -> None:
    """Revoking a key fails its waiting claim with `unauthorized`."""
    patient_service.queue("revoked")
    issued = patient_service.post("/v1/admin/keys", {"queues": ["revoked"]}).json
    waiting = BackgroundCall(
        patient_service.post,
        "/v1/tasks/claim",
        {"queue": "revoked", "worker": "w", "wait_seconds": FOREVER_SECONDS},
        key=issued["key"],
    )
    patient_service.until_waiting(1)
    assert patient_service.post(f"/v1/admin/keys/{issued['grant']['key_id']}/revoke").status == 200
    assert waiting.result().code == "unauthorized"

    patient_service.enqueue("revoked")
    assert patient_service.claim("revoked").status == 200


def test_the_edge_secret_is_checked_first(tmp_path: Path) -> None:
    """The edge secret is checked before path, method and key, except on health routes."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="a good secret") as own_service:
        for method, path in (
            ("GET", "/v1/queues"),
            ("GET", "/nothing"),
            ("GET", "/v1/tasks/claim"),
            ("OPTIONS", "/v1/tasks"),
            ("POST", "/v1/tasks"),
        ):
            for headers in ({}, {"x-edge-auth": "a good secreT"}, {"x-edge-auth": ""}):
                reply = own_service.call(method, path, headers=headers)
                assert (reply.status, reply.code) == (403, "forbidden")
        good = {"x-edge-auth": "a good secret"}
        assert own_service.get("/v1/queues", headers=good).status == 200
        assert own_service.get("/nothing", headers=good).status == 404
        for path in ("/healthz", "/v1/health"):
            assert own_service.get(path, key=None).status == 200


@pytest.mark.costly
@pytest.mark.parametrize("form", ["text", "json"])
def test_h11_no_key_is_ever_shown(tmp_path: Path, form: str) -> None:
    """H11: keys, and even the first 12 characters of their secret, never appear in responses, logs or
    events.
    """
    with serving(tmp_path, TESSERA_LOG=form) as own_service:
        own_service.queue("q")
        key = own_service.key(queues=["q"])
        for sent in (key, own_service.admin):
            own_service.get(f"/v1/queues?token={sent}")
            own_service.get(f"/{sent}", key=sent)
            own_service.get(f"/v1/tasks/{sent}", key=sent)
            own_service.get(f"/v1/tasks/{sent}/results", key=None)
            own_service.get(
                "/v1/queues", headers={"x-api-key": sent, "cookie": sent, "user-agent": sent}, key=sent
            )
            own_service.get("/v1/queues", key=f"{sent}x")
            own_service.get(f"/v1/tasks?state={sent}", key=sent)
            for body in (
                {"api_key": sent},
                {"queue": sent, "kind": sent, "brief": {"a": sent}},
                {"queue": "q", "kind": "k", "brief": {}, "effect_class": sent},
            ):
                own_service.post("/v1/tasks", body, key=sent)
                own_service.post("/v1/tasks", body, key="tessera_other")
            own_service.post(
                "/v1/tasks/submit", {"task_id": "x"}, key=sent, headers={"idempotency-key": sent}
            )
            with own_service.raw(f"GET /{sent} {sent}\r\n\r\n".encode()):
                pass
        broken = sqlite3.connect(own_service.store)
        with broken:
            broken.execute("drop table briefs")
        broken.close()
        assert own_service.post("/v1/tasks", {"queue": "q", "kind": "k", "brief": {}}, key=key).status == 500
        own_service.get("/v1/events?limit=10000")
        own_service.stop()
        shown = b"\n".join(own_service.seen) + own_service.log.read_bytes()

    assert b"Traceback" in shown
    for sent in (key, own_service.admin):
        assert sent.removeprefix("tessera_")[:12].encode() not in shown
    assert not re.search(rb"tessera_(?!other|none)[A-Za-z0-9_-]{20,}", shown)


def test_two_authorization_headers_are_rejected(service: RunningService) -> None:
    """Two `Authorization` headers give 401 with an explanation, even if they are equal."""
    mine = f"authorization: Bearer {service.admin}\r\n"
    body = b'{"queue": "q", "worker": "w"}'
    for other in (mine, "authorization: Bearer x\r\n", "Authorization: Basic eDp5\r\n"):
        for keys in (mine + other, other + mine):
            head = f"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\n{keys}content-length: {len(body)}\r\n\r\n"
            with service.raw(head.encode() + body) as sock:
                reply = read_reply(sock)
            assert (reply.status, reply.code) == (401, "unauthorized")
            assert "sent twice" in reply.json["detail"]
