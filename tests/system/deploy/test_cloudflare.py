"""Both Cloudflare Workers together, under Miniflare. `tests/system/cloudflare` tests each in detail."""

from __future__ import annotations

import pytest

from tests.system.cloudflare.workers import Worker, Workers
from tests.system.deploy.first_use import finish_a_task, is_finished, key_in
from tests.system.deploy.host import DEPLOY, Host, status_of

pytestmark = pytest.mark.external


ORIGIN = "http://127.0.0.1:8787"
EDGE = "http://127.0.0.1:8001"
SECRET = "a-test-secret"
ENV = {"TESSERA_STORE": "d1://127.0.0.1:8002/DB", "TESSERA_D1_SECRET": SECRET, "TESSERA_EDGE_SECRET": SECRET}
WORKERS = (
    Worker(DEPLOY / "cloudflare/edge", {"ORIGIN": ORIGIN, "EDGE_SECRET": SECRET}, "edge", 8001),
    Worker(DEPLOY / "cloudflare/database", {"TESSERA_D1_SECRET": SECRET}, "database", 8002),
)


def test_a_service_on_d1_behind_the_edge_survives_restarts(host: Host) -> None:
    with Workers(*WORKERS, state=host.path("state")):
        key = key_in(host.run(["tessera", "keys", "issue", "--scope", "admin"], ENV))
        service = host.start(["tessera", "serve"], ENV)
        host.until_healthy(ORIGIN)
        finish_a_task(host, EDGE, key, "first")

    with Workers(*WORKERS, state=host.path("state")):
        finish_a_task(host, EDGE, key, "second")
        host.stop(service)
        assert status_of(f"{EDGE}/healthz") == 503
        service = host.start(["tessera", "serve"], ENV)
        host.until_healthy(ORIGIN)
        assert is_finished(EDGE, key, "first")
        host.stop(service)
