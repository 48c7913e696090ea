"""CORS: only listed origins can read responses, and an origin never grants access."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.server.running import RunningService, serving

LISTED = "https://board.example"


@pytest.fixture(scope="module")
def cors_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service with two allowed origins."""
    directory: Path = tmp_path_factory.mktemp("cors")
    with serving(directory, TESSERA_CORS_ORIGINS=f"{LISTED}, http://localhost:3000") as running:
        yield running


@pytest.mark.parametrize("origin", [
    "https://other.example", "null", f"{LISTED}.evil.example", f"{LISTED}:444", LISTED.upper(),
    "http://board.example", f"{LISTED}/", "*",
])  # fmt: skip
def test_h15_unlisted_origins_get_no_cors_headers(cors_service: RunningService, origin: str) -> None:
    """H15: an origin that does not match exactly gets `Vary` but no CORS headers."""
    reply = cors_service.get("/v1/queues", headers={"origin": origin})

    assert not [name for name in reply.headers if name.startswith("access-control")]
    assert reply.headers["vary"] == "Origin"


@pytest.mark.parametrize("path", ["/v1/queues", "/v1/nothing", "/healthz", "/v1/tasks/claim"])
def test_h15_a_listed_origin_can_read_every_response(cors_service: RunningService, path: str) -> None:
    """H15: a listed origin can read results and errors, never through `*` or with credentials."""
    for key in (None, "admin"):
        reply = cors_service.get(path, key=key, headers={"origin": LISTED})
        assert reply.headers["access-control-allow-origin"] == LISTED
        assert "access-control-allow-credentials" not in reply.headers
        assert reply.headers["vary"] == "Origin"


def test_h15_preflight_of_a_submit(cors_service: RunningService, service: RunningService) -> None:
    """H15: a preflight needs no key, and allows the method and headers only for listed origins."""
    preflight = {
        "origin": LISTED,
        "access-control-request-method": "POST",
        "access-control-request-headers": "authorization, content-type, idempotency-key",
    }
    reply = cors_service.call("OPTIONS", "/v1/tasks/submit", key=None, headers=preflight)

    assert reply.status == 204
    assert reply.headers["access-control-allow-origin"] == LISTED
    assert "POST" in reply.headers["access-control-allow-methods"]
    allowed = reply.headers["access-control-allow-headers"].split(", ")
    assert {"authorization", "content-type", "idempotency-key", "traceparent", "tracestate"} <= set(allowed)
    without = service.call("OPTIONS", "/v1/tasks/submit", key=None, headers=preflight)
    assert without.status == 204
    assert not [name for name in without.headers if name.startswith(("access-control", "vary"))]


def test_h16_a_listed_origin_still_needs_a_key(cors_service: RunningService) -> None:
    """H16: a listed origin without a key is still `unauthorized`."""
    reply = cors_service.post(
        "/v1/tasks/claim", {"queue": "q", "worker": "w"}, key=None, headers={"origin": LISTED}
    )

    assert (reply.status, reply.code) == (401, "unauthorized")
