"""The client retries temporary errors and lost responses only when that is safe."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.inspect import type_info

import tessera
from tessera.api.operations import OPERATIONS
from tessera.client.retries import RetryPolicy
from tessera.core.errors import Forbidden, InvalidRequest, RateLimited, StaleLease, TesseraError, Unavailable
from tessera.core.limits import BLOB_BYTES_MAX
from tessera.library import Tessera
from tessera.testing import World, serving

SPEC = {"queue": "q", "kind": "k", "brief": {}}
SUBMIT = {"task_id": "t_1", "fencing_token": 1, "idempotency_key": "key"}
ENQUEUED = json.dumps({"task_id": "t_1"}).encode()


def problem(error: TesseraError) -> bytes:
    return json.dumps(error.problem()).encode()


@pytest.fixture
def client(fake_server, world: World):
    with tessera.Client(fake_server.url, "the-key", runtime=world.runtime(), retries=3) as client:
        yield client


def test_definite_error_is_retried_after_retry_after(client, fake_server, http_response, world) -> None:
    """Any operation is retried after a definite `unavailable`, following Retry-After plus a backoff."""
    busy = http_response(
        503, problem(Unavailable(definite=True)), kind="application/problem+json", Retry_After="2"
    )
    fake_server.responses[:] = [busy, http_response(201, ENQUEUED)]

    assert client.enqueue(SPEC) == "t_1"
    assert len(fake_server.requests) == 2
    assert 2_000_000 < world.elapsed_us <= 2_100_000


def test_async_client_retries(fake_server, http_response, world) -> None:
    """The async client also retries, without blocking its event loop."""
    busy = http_response(429, problem(RateLimited()), kind="application/problem+json")
    fake_server.responses[:] = [busy, busy, http_response(201, ENQUEUED)]

    async def enqueue() -> str:
        async with tessera.AsyncClient(fake_server.url, "the-key", runtime=world.runtime()) as client:
            return await client.enqueue(SPEC)

    assert asyncio.run(enqueue()) == "t_1"
    assert len(fake_server.requests) == 3


@pytest.mark.parametrize(
    ("call", "times"),
    [
        (lambda client: client.enqueue(SPEC), 1),
        (lambda client: client.enqueue(SPEC, task_id="t_1"), 4),
        (lambda client: client.enqueue_batch([{**SPEC, "task_id": "t_1"}, SPEC]), 1),
        (lambda client: client.enqueue_batch([{**SPEC, "task_id": "t_1"}]), 4),
        (lambda client: client.claim("q", "w"), 4),
        (lambda client: client.submit("t_1", 1, None, "key"), 4),
        (lambda client: client.submit_batch([SUBMIT]), 4),
        (lambda client: client.submit_and_claim([SUBMIT], "q", "w", 1), 4),
        (lambda client: client.heartbeat("t_1", 1), 4),
        (lambda client: client.heartbeat_batch([{"task_id": "t_1", "fencing_token": 1}]), 4),
        (lambda client: client.split("t_1", 1, [{"brief": {}}]), 1),
        (lambda client: client.park("t_1", 1, "why"), 1),
        (lambda client: client.release("t_1", 1), 1),
        (lambda client: client.resume("t_1", 1), 1),
        (lambda client: client.cancel("t_1", "why"), 1),
        (lambda client: client.issue_key(), 1),
        (lambda client: client.counts(), 4),
    ],
)  # fmt: skip
def test_only_idempotent_requests_are_retried_after_a_disconnect(client, fake_server, call, times) -> None:
    """After a disconnect, only idempotent requests are retried, and the error is not definite."""
    fake_server.responses[:] = [None]

    with pytest.raises(Unavailable) as raised:
        call(client)
    assert not raised.value.definite
    assert len(fake_server.requests) == times
    assert len(set(fake_server.requests)) == 1  # a claim keeps its idempotency key


def test_each_claim_gets_an_idempotency_key(client, fake_server, http_response) -> None:
    """Each claim gets a new idempotency key unless the caller provides one."""
    fake_server.responses[:] = [http_response(204, Retry_After="7")]

    client.claim("q", "w"), client.claim("q", "w")
    assert client.claim_or_wait("q", "w", idempotency_key="mine").retry_after_seconds == 7
    first, second, third = fake_server.header_values("idempotency-key")
    assert first != second
    assert third == "mine"
    assert b"idempotency_key" not in b"".join(fake_server.requests)


def test_permanent_errors_are_not_retried(client, fake_server, http_response) -> None:
    """Conflicts, permission errors and internal errors are raised without a retry."""
    for error in (StaleLease("too late"), Forbidden(), TesseraError()):
        fake_server.responses[:] = [
            http_response(error.status, problem(error), kind="application/problem+json")
        ]
        fake_server.requests.clear()
        with pytest.raises(type(error)) as raised:
            client.heartbeat("t_1", 1)
        assert (raised.value.code, raised.value.detail) == (error.code, error.detail)
        assert len(fake_server.requests) == 1


def test_refused_connection_is_definite(world, unreachable_url) -> None:
    """A refused connection certainly changed nothing, so it is retried with increasing backoff."""
    client = tessera.Client(unreachable_url, runtime=world.runtime(), retries=3)
    with client, pytest.raises(Unavailable, match=re.escape(f"at {unreachable_url} (")) as raised:
        client.enqueue(SPEC)

    assert raised.value.definite
    assert world.elapsed_us == 100_000 + 200_000 + 400_000


@pytest.mark.parametrize(
    ("reply", "code"),
    [
        ((502, b"<h1>Bad Gateway</h1>"), "unavailable"),
        ((404, b"<h1>Not Found</h1>"), "internal"),
        ((200, b"<h1>Welcome</h1>"), "internal"),
        ((200, b'{"something": "else"}'), "internal"),
        ((302, b""), "internal"),
        ((400, b'{"code": "no_such_code"}'), "internal"),
        ((429, b"slow down"), "rate_limited"),
    ],
)
def test_foreign_responses_are_recognized(
    client, fake_server, http_response, unreachable_url, reply, code
) -> None:
    """A response that is not from Tessera is reported as such, and redirects are not followed."""
    status, body = reply
    fake_server.responses[:] = [http_response(status, body, kind="text/html", Location=f"{unreachable_url}/")]

    with pytest.raises(TesseraError) as raised:
        client.counts()
    assert raised.value.code == code
    assert body.decode() not in raised.value.detail or not body


@pytest.mark.parametrize("status", [520, 522, 524, 530])
def test_cloudflare_origin_errors_are_retried_if_idempotent(
    client, fake_server, http_response, status
) -> None:
    """The service may have received the request, so only an idempotent one is sent again."""
    fake_server.responses[:] = [
        http_response(status, b"error code: 1033", kind="text/plain"),
        http_response(201, ENQUEUED),
    ]
    assert client.enqueue(SPEC, task_id="t_1") == "t_1"

    fake_server.responses[:] = [
        http_response(status, b"error code: 1033", kind="text/plain"),
        http_response(201, ENQUEUED),
    ]
    with pytest.raises(Unavailable) as error:
        client.enqueue(SPEC)
    assert not error.value.definite


def test_unknown_response_fields_are_ignored(client, fake_server, http_response) -> None:
    """Unknown response fields are ignored at any depth, so workers keep running through an upgrade."""
    counts = dict.fromkeys(("ready", "leased", "waiting", "done", "dead", "cancelled"), 0)
    counts_response = {
        "as_of": "2026-01-01T00:00:00.000000Z",
        "queues": {"q": {**counts, "lost": 7}},
        "node": "n1",
    }
    fake_server.responses[:] = [http_response(200, json.dumps(counts_response).encode())]

    assert client.counts().queues["q"].ready == 0


def test_corrupt_downloads_are_rejected(client, fake_server, http_response) -> None:
    """A downloaded blob is checked against its hash and fetched again on a mismatch."""
    sha256 = hashlib.sha256(b"whole").hexdigest()
    good, bad = (
        http_response(200, body, kind="text/plain", ETag=f'"{sha256}"') for body in (b"whole", b"hole")
    )
    fake_server.responses[:] = [bad, good]

    assert client.get_blob(sha256) == b"whole"
    fake_server.responses[:] = [bad]
    with pytest.raises(Unavailable, match="do not match their hash"):
        client.get_blob(sha256)


@pytest.mark.parametrize(
    "data",
    [bytes(BLOB_BYTES_MAX + 1), io.BytesIO(bytes(BLOB_BYTES_MAX + 1)), io.StringIO("x")],
    ids=["bytes", "file", "text"],
)
def test_invalid_uploads_are_not_sent(client, fake_server, data) -> None:
    """Oversized and non-binary uploads are rejected by the client."""
    with pytest.raises(InvalidRequest, match="body: "):
        client.put_blob(data)
    assert fake_server.requests == []


def test_backoff_is_capped_and_retries_are_limited() -> None:
    """The backoff doubles up to a cap. Retry-After is honoured unless it exceeds 30 seconds."""
    retry_policy = RetryPolicy(retries=9)
    longest_delays = [
        retry_policy.pause(Unavailable(definite=True), False, tried, lambda _, high: high)
        for tried in range(1, 11)
    ]
    assert longest_delays == [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0, 5.0, None]
    rate_limits = [RateLimited(retry_after_seconds=seconds) for seconds in (3, 31)]
    assert [retry_policy.pause(error, False, 1, lambda low, _: low) for error in rate_limits] == [3.05, None]


def test_idempotency_fields_exist() -> None:
    """A row's `idempotent_with` names a field of the request, or of the items of one of its lists."""
    for row in OPERATIONS.values():
        kind = type_info(row.request) if row.idempotent_with else None
        for name in filter(None, row.idempotent_with.split(".")):
            fields = {field.name: field.type for field in getattr(kind, "item_type", kind).fields}
            assert name in fields, row.name
            kind = fields[name]


def test_client_survives_a_service_restart(tmp_path: Path) -> None:
    """A client reconnects to a restarted service, and nothing is lost or duplicated."""
    path = tmp_path / "store.db"
    with tessera.open(str(path)) as owner:
        owner.define_queue("q")
        key = owner.issue_key(scopes=["admin"]).key
    with serving(path) as service:
        port = int(service.url.rpartition(":")[2])
        with tessera.Client(service.url, key, retries=30) as client:
            client.enqueue(SPEC, task_id="one")
            lease = client.claim("q", "w")
            assert service.end(9) == -9
            with RestartedService(path, port):
                receipt = _submit_twice(client, lease)
                assert client.enqueue(SPEC, task_id="one") == "one"
                assert client.counts(recount=True).queues["q"].done == 1
    assert receipt.state == "done"


def _submit_twice(client: Tessera, lease: Any) -> Any:
    """Submit twice with one idempotency key and check that the second is a replay."""
    first, second = (client.submit(lease.task_id, lease.fencing_token, 1, "key") for _ in range(2))
    assert (first.replayed, second.replayed, first.sha256) == (False, True, second.sha256)
    return second


class RestartedService:
    """A context manager that restarts the service on the same port."""

    def __init__(self, path: Path, port: int) -> None:
        self._serving = serving(path, port=port)

    def __enter__(self) -> None:
        self._serving.__enter__()

    def __exit__(self, *error: Any) -> None:
        self._serving.__exit__(*error)
